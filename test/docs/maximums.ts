/** The tables of maximums.md. The labels are written here, and the values come from the limit constants. */
import { LIMITS as L } from '@leasehold/protocol'
import { HTTP_LIMITS as HTTP } from '#server/http/limits.js'
import { INTAKE_LIMITS as INTAKE } from '#server/intake/limits.js'
import { PUBLISH_LIMITS as PUBLISH } from '#server/publish/limits.js'
import { QUOTA_LIMITS as QUOTA } from '#server/quota/limits.js'
import { REPLICA_LIMITS as REPLICA } from '#server/replica/limits.js'
import { SESSION_LIMITS as SESSION } from '#server/session/limits.js'
import { type Regions, table } from './markdown.js'

/** Formats a value in the largest unit that divides it. */
const inUnits =
  (units: Readonly<Record<string, number>>) =>
  (value: number): string => {
    const [unit, size] = Object.entries(units).find(([, size]) => value % size === 0)!
    return `${value / size} ${unit}`
  }
const bytes = inUnits({ MiB: 1_048_576, KiB: 1_024, bytes: 1 })
const time = inUnits({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1_000, ms: 1 })
const count = (...values: number[]): string => values.map((value) => value.toLocaleString('en-US')).join('; ')

const REQUESTS = [
  ['name', bytes(L.nameBytesMax)],
  ['API key or JWT', `${count(L.credentialBytesMax)} bytes`],
  ['TTL', `${time(L.ttlMsMin)} to ${time(L.ttlMsMax)}`],
  ['wait; lock-delay', `${time(L.waitMsMax)}; ${time(L.lockDelayMsMax)}`],
  ['`slots`; holders in one read', count(L.slotsMax, L.holdersPerReadMax)],
  ['rows per page', count(L.pageMax)],
  ['rates; plans per quota', count(L.quotaBandwidthsMax, L.quotaPlansMax)],
  ['tokens in an allowance or a grant', count(L.allowanceTokensMax)],
  ['workers per pool', count(L.poolWorkersMax)],
  ['`meta`†', bytes(L.metaBytesMax)],
  ['HTTP body†; URL†', `${bytes(HTTP.bodyBytesMax)}; ${bytes(HTTP.urlBytesMax)}`],
  ['session frame† (closes the session)', `${bytes(L.frameBytesMax)}, ${count(L.frameRequestsMax)} requests`],
]

const CAPACITY = [
  ['Raft voters, or members on etcd', count(L.votersMax)],
  ['quotas; pools', count(L.quotasMax, L.poolsMax)],
  ['keys with assigned plans; with anchors; isolated shards', count(L.keyPlansMax, L.keyAnchorsMax, L.assignmentsMax)],
  [`blocked keys (a block or pause lasts up to ${time(L.suspensionMsMax)})`, count(L.keyBlocksMax)],
  [`API keys (a TTL lasts up to ${time(L.keyTtlMsMax)}); roles`, count(L.accessKeysMax, L.rolesMax)],
  ['waiters per lease; session; member', count(L.waitersPerNameMax, INTAKE.waitingPerSessionMax, INTAKE.waitingMax)],
  [
    'waiters at which takes stop waiting, per session; member',
    count(INTAKE.waitingTakesShare * INTAKE.waitingPerSessionMax, INTAKE.waitingTakesShare * INTAKE.waitingMax),
  ],
  [
    `idempotency records (kept ${time(L.retentionMs)}) per client; cluster`,
    count(L.recordsPerPrincipalMax, REPLICA.dedupRecordsMax),
  ],
  ['watches per session; member', count(SESSION.watchesPerSessionMax, SESSION.watchesMax)],
  ['pool watches per member', count(PUBLISH.watchesMax)],
  ['sessions per member', count(SESSION.sessionsMax)],
  [
    'connections per member',
    `${count(HTTP.connectionsMax)}, plus ${count(HTTP.connectionsOverMax)} for one request each`,
  ],
]

const CONCURRENCY = [
  [
    'requests per member (7/8 for takes and reads; 9/8 for renewals and releases)',
    `${count(INTAKE.inFlightMax)} or ${bytes(INTAKE.inFlightBytesMax)}`,
  ],
  [
    'requests per session (reading pauses instead)',
    `${count(INTAKE.inFlightPerSessionMax)} or ${bytes(INTAKE.inFlightBytesPerSessionMax)}`,
  ],
  ['page reads per session', count(INTAKE.pagesPerSessionMax)],
  ['history reads per member', count(INTAKE.historyReadsMax)],
  ['takes that await the leader, per member', count(QUOTA.waitingMax)],
]

const SLOW_READERS = [
  [
    'session',
    bytes(SESSION.pauseBytes),
    `not read; closed after ${time(SESSION.stuckMs)} or at ${bytes(SESSION.outBytesMax)}`,
  ],
  [
    'event stream',
    bytes(HTTP.streamBufferBytes),
    `closed after ${time(2 * HTTP.heartbeatMs)} to ${time(3 * HTTP.heartbeatMs)} without reading`,
  ],
  [
    'pool watch',
    'one map',
    `skips to the latest; session closed after ${time(PUBLISH.skipsMax * PUBLISH.statesEveryMs)}`,
  ],
]

export function maximumRegions(): Regions {
  return {
    requests: table(['item', 'maximum'], REQUESTS),
    capacity: table(['item', 'maximum'], CAPACITY),
    concurrency: table(['in flight', 'maximum'], CONCURRENCY),
    readers: table(['reader', 'backlog', 'result'], SLOW_READERS),
  }
}
