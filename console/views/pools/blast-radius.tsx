/** Shows how many tenants would lose none, some or all of their workers if the selected ones failed. */
import type { JSX } from 'preact'
import { useState } from 'preact/hooks'
import { path, query } from '../../api/request.js'
import { setParams } from '../../app/route.js'
import { formatCount, formatNumber } from '../../ui/format.js'
import { Card } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge, Notice } from '../../ui/notice.js'
import { Text } from '../../ui/text.js'
import {
  type BlastRadius,
  describeImpact,
  formatShare,
  hasTenants,
  type Pool,
  shardsRevision,
  type Worker,
} from './model.js'
import { blastParams, fitsUrl, NOTHING } from './selection.js'
import { shownState } from './state.js'
import { useRevision } from './use-pool.js'
import type { SelectionProps } from './worker-tiles.js'

/** The most that the route allows. Stored shards are cheap to count, unlike computed ones. */
const ISOLATED_SAMPLE = 10_000
/** The number of affected tenants in a full response. */
const AFFECTED_PAGE_SIZE = 100

const hasSpares = (pool: Pool): boolean => pool.tenants === null && pool.replacementsMax > 0

interface Props extends SelectionProps {
  readonly selected: readonly Worker[]
  /** The shown tenant, if it has a shard. */
  readonly tenant: string | null
  /** Whether the list of workers has reached the limit on a URL. */
  readonly isFull: boolean
}

export function BlastRadiusCard({ pool, workers, selection, select, selected, tenant, isFull }: Props): JSX.Element {
  const lost = new Set(selected.filter(hasTenants).map(({ id }) => id))
  const params = { ...blastParams(selection, workers, tenant), sample: pool.tenants === null ? null : ISOLATED_SAMPLE }
  const resource = lost.size > 0 && fitsUrl(selection) ? path`pools/${pool.name}/blast-radius` + query(params) : null
  const [page, setPage] = useState({ resource, offset: 0 })
  // Another selection starts at its first page.
  const offset = page.resource === resource ? page.offset : 0
  const paging = { offset, go: (offset: number) => setPage({ resource, offset }) }
  const revision = `${shardsRevision(pool)} ${[...lost].join()}`
  const poll = useRevision<BlastRadius>(resource, revision, offset === 0 ? '' : `&offset=${offset}`)
  const uncounted = workers.filter((one) => hasTenants(one) && shownState(one) !== 'up' && !lost.has(one.id)).length
  const toggle = (group: 'down' | 'shard', label: string, isAvailable: boolean): JSX.Element => (
    <button
      type="button"
      aria-pressed={selection[group]}
      disabled={!isAvailable && !selection[group]}
      onClick={() => select({ ...selection, [group]: !selection[group] })}
    >
      {label}
    </button>
  )
  return (
    <Card title="Blast radius" note={lost.size > 0 && `of ${formatCount(lost.size, 'worker')}`}>
      <div class="blast-choices">
        {toggle('down', 'All that are down', pool.workers.down > 0)}
        {toggle('shard', hasSpares(pool) ? "Tenant's shard and spares" : "Tenant's shard", tenant !== null)}
        <button type="button" disabled={selected.length === 0} onClick={() => select(NOTHING)}>
          Clear
        </button>
      </div>
      {isFull && (
        <Notice tone="warn" runbook={null}>
          That is too many workers to list in a URL. Select a zone or all that are down.
        </Notice>
      )}
      {lost.size === 0 && (
        <p class="muted">
          {selected.length === 0
            ? 'Select workers or a zone to see how many tenants their loss would affect.'
            : 'Waiting and forgotten workers are in no shard, so their loss affects no further tenant.'}
        </p>
      )}
      {resource !== null && (
        <Loaded poll={poll}>
          {(blast) => (
            <Result
              pool={pool}
              blast={blast}
              excludesTenant={params.tenant !== null}
              uncounted={uncounted}
              paging={paging}
            />
          )}
        </Loaded>
      )}
    </Card>
  )
}

interface Paging {
  readonly offset: number
  readonly go: (offset: number) => void
}

interface ResultProps {
  readonly pool: Pool
  readonly blast: BlastRadius
  readonly excludesTenant: boolean
  /** Workers that are down or cordoned, but not selected. */
  readonly uncounted: number
  readonly paging: Paging
}

function Result({ pool, blast, excludesTenant, uncounted, paging }: ResultProps): JSX.Element {
  const { headline, basis } = describeImpact(pool, blast, excludesTenant)
  const { sample, none, one, some, all } = blast.tenants
  const parts = [
    { label: 'Lose none', tone: 'good', count: none },
    { label: 'Lose some', tone: 'warn', count: one + some },
    { label: 'Lose all', tone: 'bad', count: all },
  ]
  const affected = blast.affected ?? []
  return (
    <>
      <p class="blast-headline" role="status">
        {headline}
      </p>
      {sample > 0 && (
        <>
          <div class="blast-bar">
            {parts.map(({ tone, count }) => count > 0 && <span key={tone} class={tone} style={{ flexGrow: count }} />)}
          </div>
          <dl class="blast-legend">
            {parts.map(({ label, tone, count }) => (
              <div key={tone}>
                <dt class="muted">
                  <span class={tone} /> {label}
                </dt>
                <dd>{formatShare(count / sample)}</dd>
              </div>
            ))}
          </dl>
        </>
      )}
      <p class="muted">
        {basis} {hasSpares(pool) && all > 0 && 'Those that lose all may still move to their own spares. '}
        {uncounted > 0 && `Assumes that ${formatCount(uncounted, 'other worker')}, now down or cordoned, can serve.`}
      </p>
      {(affected.length > 0 || paging.offset > 0) && <Affected affected={affected} total={sample - none} {...paging} />}
    </>
  )
}

interface AffectedProps extends Paging {
  readonly affected: NonNullable<BlastRadius['affected']>
  readonly total: number
}

function Affected({ affected, total, offset, go }: AffectedProps): JSX.Element {
  const end = Math.min(total, offset + AFFECTED_PAGE_SIZE)
  return (
    <>
      <h3>Affected tenants{total > AFFECTED_PAGE_SIZE && ', the worst first'}</h3>
      <ul key={offset} class="pool-rows affected" aria-label="Affected tenants">
        {affected.map(({ tenant, lost, left }) => (
          <li key={tenant}>
            <button type="button" class="grow" onClick={() => setParams({ tenant, shard: null })}>
              <Text>{tenant}</Text>
            </button>
            <Badge tone={left === 0 ? 'bad' : 'warn'}>
              loses {lost} of {lost + left}
            </Badge>
          </li>
        ))}
      </ul>
      {(total > AFFECTED_PAGE_SIZE || offset > 0) && (
        <div class="pager affected-pager">
          {offset < total && (
            <span class="muted">
              {formatNumber(offset + 1)} to {formatNumber(end)} of {formatNumber(total)}
            </span>
          )}
          <button type="button" disabled={offset === 0} onClick={() => go(offset - AFFECTED_PAGE_SIZE)}>
            Previous
          </button>
          <button type="button" disabled={end === total} onClick={() => go(end)}>
            Next
          </button>
        </div>
      )}
    </>
  )
}
