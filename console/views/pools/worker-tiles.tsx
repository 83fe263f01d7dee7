/** A pool's workers as tiles. Each zone is one list box, and so one tab stop; arrow keys move within it. */
import type { JSX } from 'preact'
import { useId, useMemo, useState } from 'preact/hooks'
import { setParams } from '../../app/route.js'
import { formatCount, formatNumber, visible } from '../../ui/format.js'
import { Card, Empty } from '../../ui/layout.js'
import { Search } from '../../ui/search.js'
import { Text } from '../../ui/text.js'
import { groupByZone, type Role, type Worker } from './model.js'
import type { Selection } from './selection.js'
import { StateMark, shownState, stateText, WorkerCounts } from './state.js'
import type { PoolState } from './use-pool.js'

/** If more workers are shown, each is only a small square. */
const LABELED_TILES_MAX = 60
const ROLE_LABELS = { member: 'shard', spare: 'spare', forgotten: 'skipped' } as const

export interface SelectionProps extends PoolState {
  readonly selection: Selection
  readonly select: (selection: Selection) => void
}

interface Props extends SelectionProps {
  readonly filter: string
  readonly selected: readonly Worker[]
  readonly roles: ReadonlyMap<string, Role>
  readonly toggle: (id: string) => void
}

export function WorkerTiles(props: Props): JSX.Element {
  const { pool, workers, filter, selection, select, roles, toggle } = props
  const zones = useMemo(
    () => groupByZone(workers.filter((one) => `${one.id} ${stateText(one)} ${one.meta ?? ''}`.includes(filter))),
    [workers, filter],
  )
  const isDense = zones.reduce((sum, [, some]) => sum + some.length, 0) > LABELED_TILES_MAX
  const selectedIds = new Set(props.selected.map(({ id }) => id))
  if (workers.length === 0)
    return (
      <Card title="Workers">
        <Empty title="No workers yet">
          Start one that calls <code>join()</code> or <code>serve()</code> on this pool.
        </Empty>
      </Card>
    )
  const search = (
    <Search label="Filter by ID, state or metadata" value={filter} onChange={(find) => setParams({ find })} />
  )
  return (
    <Card title="Workers" actions={(workers.length > 12 || filter !== '') && search}>
      <span class="pool-inline">
        <WorkerCounts pool={pool} />
        {isDense && roles.size > 0 && (
          <span>
            <span class="worker-mark role-member" /> tenant's shard
          </span>
        )}
      </span>
      {zones.length === 0 && <Empty title="No worker matches">Try part of an ID, or a state such as down.</Empty>}
      {zones.map(([zone, some]) => (
        <div key={zone} class="zone">
          <div class="card-head">
            <h3>
              <Text>{zone}</Text>
            </h3>
            <span class="muted">{describeZone(some)}</span>
            <button
              type="button"
              aria-label={`Select zone ${zone}`}
              aria-pressed={selection.zone === zone}
              onClick={() => select({ ...selection, zone: selection.zone === zone ? null : zone })}
            >
              Select zone
            </button>
          </div>
          <Tiles {...{ zone, isDense, selectedIds, roles, toggle }} workers={some} />
        </div>
      ))}
    </Card>
  )
}

function describeZone(workers: readonly Worker[]): string {
  const down = workers.filter(({ state }) => state === 'down').length
  return formatCount(workers.length, 'worker') + (down > 0 ? `, ${formatNumber(down)} down` : '')
}

function describeWorker(worker: Worker, role: Role | undefined): string {
  const meta = worker.meta === null ? null : visible(worker.meta)
  return [worker.id, stateText(worker), role && ROLE_LABELS[role], `weight ${worker.weight}`, meta]
    .filter(Boolean)
    .join(', ')
}

interface TilesProps extends Pick<Props, 'workers' | 'roles' | 'toggle'> {
  readonly zone: string
  readonly isDense: boolean
  readonly selectedIds: ReadonlySet<string>
}

function Tiles({ zone, workers, isDense, selectedIds, roles, toggle }: TilesProps): JSX.Element {
  const prefix = useId()
  const [activeId, setActiveId] = useState<string | null>(null)
  const at = Math.max(
    0,
    workers.findIndex(({ id }) => id === activeId),
  )
  const active = workers[at]!
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.altKey || event.ctrlKey || event.metaKey) return
    const list = event.currentTarget as HTMLElement
    const columns = getComputedStyle(list).gridTemplateColumns.split(' ').length
    const steps = {
      ArrowLeft: -1,
      ArrowRight: 1,
      ArrowUp: -columns,
      ArrowDown: columns,
      Home: -at,
      End: workers.length,
    }
    const step = steps[event.key as keyof typeof steps]
    if (step !== undefined) {
      const to = Math.min(workers.length - 1, Math.max(0, at + step))
      setActiveId(workers[to]!.id)
      list.children[to]!.scrollIntoView({ block: 'nearest' })
    } else if (event.key === ' ' || event.key === 'Enter') toggle(active.id)
    else return
    event.preventDefault()
  }
  const onClick = ({ target }: MouseEvent): void => {
    const id = (target as HTMLElement).closest<HTMLElement>('[data-worker]')?.dataset.worker
    if (id === undefined) return
    setActiveId(id)
    toggle(id)
  }
  return (
    <>
      <div
        class={`worker-tiles ${isDense ? 'dense' : 'labeled'}`}
        role="listbox"
        aria-label={`Workers in ${zone}`}
        aria-multiselectable="true"
        aria-activedescendant={`${prefix}-${at}`}
        tabIndex={0}
        onKeyDown={onKeyDown}
        onClick={onClick}
      >
        {workers.map((worker, index) => {
          const role = roles.get(worker.id)
          const description = describeWorker(worker, role)
          const kind = isDense ? 'worker-mark' : 'worker-tile'
          return (
            // biome-ignore lint/a11y/useFocusableInteractive: the list box keeps the focus, with aria-activedescendant
            <div
              key={worker.id}
              id={`${prefix}-${index}`}
              class={`${kind} is-${shownState(worker)} role-${role ?? 'none'} ${index === at ? 'active' : ''}`}
              role="option"
              aria-selected={selectedIds.has(worker.id)}
              title={description}
              aria-label={isDense ? description : undefined}
              data-worker={worker.id}
            >
              {!isDense && <Label worker={worker} role={role} />}
            </div>
          )
        })}
      </div>
      {isDense && (
        <p class="worker-caption muted">
          <Text>{describeWorker(active, roles.get(active.id))}</Text>
        </p>
      )}
    </>
  )
}

function Label({ worker, role }: { worker: Worker; role: Role | undefined }): JSX.Element {
  return (
    <>
      {role !== undefined && <span class="worker-role">{ROLE_LABELS[role]}</span>}
      <Text>{worker.id}</Text>
      <span class="muted">
        <StateMark state={shownState(worker)} /> {stateText(worker)}
        {worker.weight !== 1 && ` · weight ${worker.weight}`}
      </span>
      {worker.meta !== null && (
        <span class="muted">
          <Text>{worker.meta}</Text>
        </span>
      )}
    </>
  )
}
