/** A worker's state as a shape, a color and a word. */
import type { JSX } from 'preact'
import { formatNumber } from '../../ui/format.js'
import { Badge } from '../../ui/notice.js'
import type { PoolSummary, Worker } from './model.js'

const STATES = ['up', 'down', 'waiting', 'forgotten', 'cordoned'] as const
type ShownState = (typeof STATES)[number]
const TONES = { up: 'good', down: 'bad', waiting: 'info', forgotten: undefined, cordoned: 'warn' } as const

/** If there is room for only one state, a failure takes precedence over a cordon. */
export const shownState = ({ state, cordoned }: Worker): ShownState => (cordoned && state === 'up' ? 'cordoned' : state)

export const stateText = ({ state, cordoned }: Worker): string =>
  !cordoned ? state : state === 'up' ? 'cordoned' : `${state}, cordoned`

export function StateMark({ state }: { state: ShownState }): JSX.Element {
  return <span class={`worker-mark is-${state}`} />
}

export function StateBadge({ worker }: { worker: Worker }): JSX.Element {
  return <Badge tone={TONES[shownState(worker)]}>{stateText(worker)}</Badge>
}

/** The number of workers in each state that has any. It also serves as the legend of the tiles. */
export function WorkerCounts({ pool }: { pool: PoolSummary }): JSX.Element {
  const counts = { ...pool.workers, cordoned: pool.cordoned }
  const states = STATES.filter((state) => counts[state] > 0)
  return (
    <span class="pool-inline">
      {states.length === 0 && 'none'}
      {states.map((state) => (
        <span key={state}>
          <StateMark state={state} /> {formatNumber(counts[state])} {state === 'cordoned' ? 'of them cordoned' : state}
        </span>
      ))}
    </span>
  )
}
