/** The table of memory budgets in docs/appendix/hosts.md. */
import { LIMITS } from '@leasehold/protocol'
import { HTTP_LIMITS } from '#server/api/http/limits.js'
import { CLIENT_BYTES as B, ClientMemory, type MemoryUse, USE } from '#server/api/intake/client-memory.js'
import { INTAKE_LIMITS } from '#server/api/intake/limits.js'
import { SESSION_LIMITS } from '#server/api/session/limits.js'
import { ROW_BYTES } from '#server/machine/heap-bytes.js'
import { type HeapBudgets, heapBudgets, lendableBytes, quotaCacheSizes } from '#server/member/heap-budgets.js'
import { QUOTA_LIMITS } from '#server/quota/limits.js'
import { waitingTakeBytes } from '#server/quota/memory.js'
import { outcomeRecordsMax } from '#server/replica/propose/outcome-budget.js'
import { table } from './markdown.js'

const MIB = 1_048_576
const HEAPS_MIB = [96, 512, 2_048, 4_096]
/** The headers, body and names of an ordinary request or session. */
const REQUEST_BYTES = 1_536
const NAME_BYTES = 128

type Cell = (budgets: HeapBudgets) => string

const count = (value: number): string => Math.floor(value).toLocaleString('en-US')
const size =
  (budget: keyof HeapBudgets): Cell =>
  (budgets) => {
    const mib = budgets[budget] / MIB
    return `${mib < 10 ? mib.toFixed(1) : count(mib)} MiB`
  }

/** The documented maximum if that many fit, and otherwise two significant digits. */
function fitting(fit: number, max: number): string {
  const unit = 10 ** (Math.floor(Math.log10(fit)) - 1)
  return count(fit >= max ? max : Math.floor(fit / unit) * unit)
}

/** The cell with a full state and with an empty one, if those differ. */
const range =
  (cell: (memory: ClientMemory, budgets: HeapBudgets) => string): Cell =>
  (budgets) => {
    const ends = [0, lendableBytes(budgets)].map((loan) => {
      const memory = new ClientMemory(budgets.clients, () => loan)
      memory.resize()
      return cell(memory, budgets)
    })
    return [...new Set(ends)].join(' to ')
  }

const clients = (use: MemoryUse, bytes: number, max: number): Cell =>
  range((memory) => fitting(memory.levelOf(use.share) / bytes, max))

const takes = (bytes: number): Cell =>
  range((memory, budgets) =>
    fitting(
      (budgets.takes + memory.levelOf(USE.waitingTake.share)) / bytes,
      INTAKE_LIMITS.waitingTakesShare * INTAKE_LIMITS.waitingMax,
    ),
  )

const SESSION = B.connection + B.session + NAME_BYTES
const OPEN_REQUEST = B.connection + B.httpRequest + REQUEST_BYTES
const SHARED_TAKE = waitingTakeBytes(null, 1) + 16 * QUOTA_LIMITS.waitingBytesPerChar
const KEY_TAKE = waitingTakeBytes('key', 0) + 32 * QUOTA_LIMITS.waitingBytesPerChar
/** A waiter and its idempotency record fill the state before its request fills the budget for clients. */
const WAITER = ROW_BYTES.waiter + ROW_BYTES.record
const { connectionsMax, waitingTakesShare } = HTTP_LIMITS

const ROWS: readonly (readonly [string, Cell])[] = [
  ['**state**', size('state')],
  ['**usage**', size('usage')],
  ['**outcomes**, which hold:', size('outcomes')],
  ['outcome records', ({ outcomes }) => fitting(outcomeRecordsMax(outcomes), LIMITS.outcomeRecordsMax)],
  [
    '**clients**, enough for any one of:',
    range(({ bytesMax }, budgets) => size('clients')({ ...budgets, clients: bytesMax })),
  ],
  ['sessions', clients(USE.connection, SESSION, SESSION_LIMITS.sessionsMax)],
  ['sessions with TLS', clients(USE.connection, SESSION + B.tls, SESSION_LIMITS.sessionsMax)],
  ['watches', clients(USE.watch, B.watch, SESSION_LIMITS.watchesMax)],
  ['waiting acquires on sessions', ({ state }) => fitting(state / WAITER, INTAKE_LIMITS.waitingMax)],
  ['waiting acquires over HTTP', clients(USE.waitingAcquire, OPEN_REQUEST, connectionsMax)],
  [
    'waiting takes over HTTP',
    clients(USE.waitingTake, OPEN_REQUEST + B.poll + KEY_TAKE, waitingTakesShare * connectionsMax),
  ],
  ['waiting takes on sessions, of a shared quota', takes(SHARED_TAKE)],
  ['waiting takes on sessions, each for its own key', takes(KEY_TAKE)],
  ['**takes**', size('takes')],
  ['**caches**, which hold:', size('caches')],
  ['IDs of settles and resets', (budgets) => fitting(quotaCacheSizes(budgets).adjustmentIds, QUOTA_LIMITS.keyDedupMax)],
  ['**send buffers**', size('sendBuffers')],
]

export function budgetTable(): string {
  const heads = HEAPS_MIB.map((mib) => (mib < 1_024 ? `${mib} MiB` : `${mib / 1_024} GiB`))
  const rows = ROWS.map(([label, cell]) => [label, ...HEAPS_MIB.map((mib) => cell(heapBudgets(mib * MIB)))])
  return table(['heap (`--max-old-space-size`)', ...heads], rows)
}
