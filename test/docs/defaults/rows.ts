/** The rows of the table of defaults, by feature. The labels are written here, and the values come from the code. */
import {
  DEFAULT_TIME_ZONE,
  LIMITS,
  OPERATIONS,
  POOL_DEFAULTS,
  QUOTA_DEFAULTS,
  SCHEDULE_DEFAULTS,
} from '@leasehold/protocol'
import { TAKE_ITEM } from '#protocol/quota/take.js'
import { DeleteQuery, TOP_DEFAULT } from '#server/api/http/schemas/quota.js'
import { TakeBody } from '#server/api/http/schemas/quota-takes.js'
import { type Cell, cli, go, http, node, python } from './cells.js'
import type { Value } from './sources.js'

export interface Row {
  readonly label: string
  readonly isDuration?: true
  readonly node?: Cell
  readonly python?: Cell
  readonly go?: Cell
  readonly http?: Cell
  readonly cli?: Cell
}

type Cells = Omit<Row, 'label' | 'isDuration'>
const row = (label: string, cells: Cells): Row => ({ label, ...cells })
const duration = (label: string, cells: Cells): Row => ({ label, isDuration: true, ...cells })

const ACQUIRE = OPERATIONS.acquire.fields
const JOIN = OPERATIONS.workerJoin.fields
const NODE_TTL = 'options.ttl === undefined ? «» :'

const client = (): Row[] => [
  row("The cluster's address, without `LEASEHOLD_URL`", {
    node: node('CreateClientOptions.endpoints', 'core/variables.ts', 'const DEFAULT_URL = «»'),
    python: python('endpoints', '_config/environment.py', 'os.environ.get("LEASEHOLD_URL") or «»,'),
    go: go('Endpoints', 'config.go', 'cmp.Or(os.Getenv("LEASEHOLD_URL"), «»)'),
    cli: cli('run', 'url'),
  }),
  duration('The time limit of a call', {
    node: node('ClientOptions.timeout', 'core/config.ts', 'options.timeout ?? «»,'),
    python: python('timeout', 'client.py', ' timeout: Duration = «»,'),
    go: go('Timeout', 'config.go', 'cmp.Or(s.Timeout, «»)'),
    cli: cli('lease acquire', 'timeout'),
  }),
  duration('An unanswered attempt is retried after', {
    node: node('ClientOptions.attemptTimeout', 'core/config.ts', 'options.attemptTimeout ?? «»,'),
  }),
  row('The largest budget of retries', { node: node('RetryOptions.max', 'rpc/retry-budget.ts', '\n  max: «»,') }),
  row('The client moves to the leader', {
    node: node('ClientOptions.preferLeader', 'core/config.ts', 'options.preferLeader ?? «»,'),
  }),
  row('The entries that a list returns', {
    node: node.prose('ListOptions.limit', 'all', 'rpc/pages.ts', 'const isPaged = options.limit !== undefined'),
    http: http(OPERATIONS.list.fields, 'limit'),
    cli: { ...cli('lease list', 'limit'), isProse: true },
  }),
  row('The holder name', {
    node: node.prose(
      'ClientOptions.holder',
      'the host name and a random suffix',
      'core/config.ts',
      'options.name ?? defaultName()',
    ),
    python: python.prose('holder', 'HOST:PID', '_transport/state.py', '{socket.gethostname()}:{self.pid}'),
    go: go.prose('Holder', 'HOST:PID', 'config.go', 'fmt.Sprintf("%s:%d", host, os.Getpid())'),
    cli: cli('run', 'holder'),
  }),
  row('The share of a TTL that is given up for clock drift', {
    node: node('ClientOptions.drift', 'core/config.ts', 'options.drift ?? «»)'),
    python: python('drift', 'client.py', 'drift: float = «»,'),
    go: go('Drift', 'config.go', 'cmp.Or(s.Drift, «»)'),
  }),
  row('The cluster records the messages of errors', {
    node: node('ClientOptions.recordErrorMessages', 'core/config.ts', 'options.recordErrorMessages ?? «»,'),
    python: python('record_error_messages', 'client.py', 'record_error_messages: bool = «»,'),
    go: go.passed('RecordErrorMessages', false, 'config.go'),
  }),
]

const locks = (): Row[] => [
  duration("A lease's TTL", {
    node: node('WithLeaseOptions.ttl', 'lease/acquire.ts', NODE_TTL),
    python: python('ttl', 'lease.py', 'options.get("ttl", «»)'),
    go: go('TTL', 'acquire.go', 'cmp.Or(want.TTL, «»)'),
    http: http(ACQUIRE, 'ttlMs'),
    cli: cli('run', 'ttl'),
  }),
  duration('The wait for a lock that is held', {
    node: node('WithLeaseOptions.wait', 'lease/acquire.ts', 'checkWait(options.wait ?? «»)'),
    python: python('wait', 'lease.py', 'self._options.get("wait", «»)'),
    go: go.prose('Wait', 'until the context ends', 'acquire.go', 'cmp.Or(want.Wait, forever)'),
    http: http(ACQUIRE, 'waitMs'),
    cli: cli('run', 'wait'),
  }),
  duration('The longest work under a lock', {
    node: node('WithLeaseOptions.renewFor', 'lease/acquire.ts', 'parseRenewalLimit(options, «»)'),
    python: python('renew_for', 'block.py', 'acquisition.new_work(«»)'),
    go: go(
      'RenewFor',
      'work.go',
      's, o.LockDelay, o.Meta}}\n\tr, err := renewalFor(o.TTL, o.RenewFor, o.RenewOnUse, «»)',
    ),
  }),
  row('The holders that may share a lease', {
    node: node('WithLeaseOptions.slots', 'lease/acquire.ts', 'options.slots ?? «»)'),
    python: python('slots', 'lease.py', 'options.get("slots", «»)'),
    go: go.passed('Slots', http(ACQUIRE, 'slots').value, 'acquire.go'),
    http: http(ACQUIRE, 'slots'),
    cli: cli('run', 'slots'),
  }),
  row('The priority in the queue', {
    node: node.passed('WithLeaseOptions.priority', http(ACQUIRE, 'priority').value, 'types.ts'),
    python: python.passed('priority', http(ACQUIRE, 'priority').value, 'lease.py'),
    http: http(ACQUIRE, 'priority'),
    cli: cli('run', 'priority'),
  }),
  duration('The lock-delay after an expiry or a revocation', {
    node: node('WithLeaseOptions.lockDelay', 'lease/acquire.ts', 'options.lockDelay ?? «»,'),
    python: python.passed('lock_delay', http(ACQUIRE, 'lockDelayMs').value, 'lease.py'),
    go: go.passed('LockDelay', http(ACQUIRE, 'lockDelayMs').value, 'acquire.go'),
    http: http(ACQUIRE, 'lockDelayMs'),
    cli: cli('lease acquire', 'lock-delay'),
  }),
  duration("A candidate's wait to become the leader", {
    node: node('wait', 'lease/lead.ts', 'options.wait ?? «» }'),
    python: python('wait', 'client.py', 'options.setdefault("wait", «»)'),
  }),
  duration("A leader's longest round, or in Go its longest term", {
    node: node('LeadOptions.renewFor', 'lease/lead.ts', 'parseRenewalLimit({ renewFor, renewOnUse }, «»)'),
    python: python('renew_for', '_leases/lead.py', 'new_work(«»)'),
    go: go.prose('RenewFor', 'no limit', 'work.go', 'renewalFor(o.TTL, o.RenewFor, o.RenewOnUse, 0)'),
  }),
  row("The validity that a leader's round needs", {
    node: node.prose('LeadOptions.min', 'a quarter of the TTL', 'lease/lead.ts', 'Math.floor(lease.ttlMs / 4)'),
    python: python.prose('ensure', 'a quarter of the TTL', '_leases/lead.py', 'ttl / 4 if ensure is None'),
  }),
  row("The column for a row's fencing token", {
    node: node('SqlFenceOptions.tokenColumn', 'fence/sql.ts', 'const DEFAULT_TOKEN_COLUMN = «»'),
  }),
  duration("A handover's wait for work in flight", {
    node: node('HandoverOptions.drain', 'lease/handover.ts', 'drain = «» }'),
  }),
]

/** A setting of a schedule, whose default is the cluster's. */
function scheduleSetting(field: keyof typeof SCHEDULE_DEFAULTS, hasFlagDefault = true): Cells {
  const value = SCHEDULE_DEFAULTS[field] as Value
  const name = field.replace(/Ms$/, '')
  const words = name.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  const flag = words.replaceAll('_', '-')
  return {
    node: node.passed(`ScheduleOptions.${name}`, value, 'lease/schedule-options.ts'),
    python: python.passed(words, value, 'schedule.py'),
    go: go.passed(
      name.replace(/^./, (first) => first.toUpperCase()),
      value,
      'schedule.go',
    ),
    http: { option: field, value },
    cli: hasFlagDefault ? cli('run', flag) : { option: `--${flag}`, value },
  }
}

const schedules = (): Row[] => [
  row('The time zone of a cron expression', scheduleSetting('timeZone')),
  row('Which missed due times run', scheduleSetting('missed')),
  duration('A run that has not started is overdue after', scheduleSetting('graceMs')),
  duration('The most by which a start is delayed', scheduleSetting('jitterMs', false)),
  row('The most runs for one due time', scheduleSetting('attempts', false)),
  duration('The backoff after the first failed run', scheduleSetting('retryDelayMs')),
  duration("The TTL of a run's lease", {
    node: node('ScheduleOptions.ttl', 'lease/acquire.ts', NODE_TTL),
    python: python('ttl', 'schedule.py', 'given.get("ttl", «»)'),
    go: go('TTL', 'acquire.go', 'cmp.Or(want.TTL, «»)'),
    cli: cli('run', 'ttl'),
  }),
  duration('The longest run', {
    node: node('ScheduleOptions.renewFor', 'lease-client.ts', 'parseRenewalLimit(options, «»)'),
    python: python('renew_for', '_leases/job_attempt.py', 'new_work(«»)'),
    go: go('RenewFor', 'schedule.go', 'renewalFor(o.TTL, o.RenewFor, false, «»)'),
  }),
  duration('A run may go on after its context ends for', {
    go: go('Drain', 'schedule.go', 'cmp.Or(o.Drain, «»)'),
  }),
  duration('In an outage, a job keeps trying for its `atLeast`, and at most', {
    node: node('timeout', 'lease/run-once.ts', 'const outageMs = Math.min(«»,'),
    python: python('timeout', '_leases/job_call.py', '_OUTAGE_MAX = «» '),
  }),
  duration("With `attempts`, a job's wait for the runs of others", {
    node: node.prose(
      'RunOnceOptions.wait',
      'no limit',
      'lease/run-once.ts',
      'if (wait === undefined) return undefined',
    ),
    python: python.prose('wait', 'no limit', 'run_once.py', 'wait = None if wait is None'),
    cli: cli('run', 'wait-for-run'),
  }),
]

const partitions = (): Row[] => [
  duration("A partition's TTL", {
    node: node('PartitionOptions.ttl', 'lease/acquire.ts', NODE_TTL),
    python: python('ttl', '_partitions/options.py', 'self.ttl = «» if ttl is None'),
  }),
  duration('The longest round', {
    node: node('PartitionOptions.renewFor', 'partitions/options.ts', 'parseRenewalLimit(options, «»)'),
    python: python('renew_for', '_partitions/options.py', 'self.renew_on_use, «»)'),
  }),
]

/** A setting of a quota, whose default is the cluster's. */
function quotaSetting(field: keyof typeof QUOTA_DEFAULTS, flag?: string): Cells {
  const value = { timeZone: DEFAULT_TIME_ZONE, ...QUOTA_DEFAULTS }[field] as Value
  const words = field.replaceAll(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  return {
    node: { option: `QuotaSpec.${field}`, value },
    python: python.passed(words, value, 'quota_settings.py'),
    http: { option: field, value },
    cli: flag ? cli('quota set', flag) : { option: `--${words.replaceAll('_', '-')}`, value },
  }
}

const rateLimits = (): Row[] => [
  row('Each key has its own limits', quotaSetting('perKey')),
  row('Takes are counted but never denied', quotaSetting('shadow')),
  row('A take while the cluster cannot decide', quotaSetting('whenUnavailable', 'when-unavailable')),
  row("A child quota's share of its parent", quotaSetting('weight', 'weight')),
  row('The percentage of its parent that is guaranteed', quotaSetting('guaranteedPercent', 'guaranteed')),
  row('The cost of a take', {
    node: node('tokens', 'quota/quota.ts', ' take(tokens = «»,'),
    python: python('cost', 'quota.py', 'def try_take(self, cost: int = «»,'),
    go: go('Cost', 'take.go', 'cmp.Or(t.Cost, «»)'),
    http: http(TAKE_ITEM, 'cost'),
    cli: cli('quota take', 'cost'),
  }),
  duration("A take's wait for tokens", {
    node: node('timeout', 'core/config.ts', 'options.timeout ?? «»,'),
    python: python('wait', 'quota.py', 'plan), «» if wait is None'),
    go: go.prose('Wait()', 'until the context ends', 'take.go', 't.wait = max(timeLeft(ctx)'),
    http: http(TakeBody.properties, 'waitMs'),
    cli: cli('quota take', 'wait'),
  }),
  row('The number of busiest keys that are listed', {
    node: node('TopKeysOptions.limit', 'quota/quota-api.ts', 'const { limit = «» }'),
    http: { option: 'limit', value: TOP_DEFAULT },
    cli: cli('quota top', 'limit'),
  }),
]

const AS_THE_QUOTA = 'as the quota is set, or else deny'
const KEYLESS = 'refuse with allowances, or else share'

const middleware = (): Row[] => [
  row("A request's key", {
    node: node.prose(
      'RateLimitOptions.key',
      'none, for one shared quota',
      'ratelimit/decide.ts',
      'key === undefined\n      ? chargeShared(',
    ),
    python: python.prose(
      'key',
      "the caller's address",
      'middleware/_options.py',
      '"key": lambda request: request.address',
    ),
    go: go.prose(
      'Key',
      'none, for one shared quota',
      'middleware.go',
      'Without Key, requests take from a shared quota',
    ),
  }),
  duration("A request's wait for the tokens of a shared quota", {
    node: node('RateLimitOptions.wait', 'ratelimit/in-flight.ts', 'const DEFAULT_WAIT_MS = «»'),
    python: python('wait', 'middleware/_options.py', '"wait": «»,'),
    go: go.passed('Wait', 0, 'middleware.go'),
  }),
  duration("A request's wait for the tokens of its key", {
    node: node.prose('wait', '0', 'ratelimit/charge-key.ts', '? { timeout: timeout ?? DEFAULT_WAIT }'),
    python: python('wait', 'middleware/_options.py', '"wait": «»,'),
    go: go.passed('Wait', 0, 'middleware.go'),
  }),
  duration("The wait for the cluster's decision", {
    node: node('RateLimitOptions.timeout', 'ratelimit/options.ts', '=== 0 ? «» : undefined'),
    python: python('timeout', 'middleware/_options.py', '"timeout": «»,'),
    go: go('Timeout', 'middleware.go', 'cmp.Or(o.Timeout, «»)'),
  }),
  row('A request without a decision', {
    node: node.prose('RateLimitOptions.whenUnavailable', AS_THE_QUOTA, 'ratelimit/options.ts', "the quota's setting"),
    python: python.prose('when_unavailable', AS_THE_QUOTA, 'middleware/_options.py', '"when_unavailable": None'),
    go: go.prose('WhenUnavailable', AS_THE_QUOTA, 'middleware.go', 'cmp.Or(l.WhenUnavailable, Deny)'),
  }),
  row('A request without a key', {
    node: node.prose(
      'RateLimitOptions.withoutKey',
      KEYLESS,
      'ratelimit/charge-key.ts',
      'key === null && withoutKey === undefined',
    ),
    python: python.prose('without_key', KEYLESS, 'middleware/_options.py', '"without_key": None'),
  }),
  row('A request if the quota does not exist', {
    node: node('RateLimitOptions.whenMissing', 'quota/outage-policy.ts', 'whenMissing = «»,'),
    python: python('when_missing', 'middleware/_options.py', '"when_missing": «»,'),
    go: go('WhenMissing', 'middleware.go', 'cmp.Or(l.WhenMissing, «»)'),
  }),
  row('A request if the cluster rejects the client', {
    node: node('RateLimitOptions.whenForbidden', 'quota/outage-policy.ts', 'whenForbidden = «» }'),
    python: python('when_forbidden', 'middleware/_outage.py', 'options["when_forbidden"] or «»'),
    go: go('WhenForbidden', 'middleware.go', 'cmp.Or(l.WhenForbidden, «»)'),
  }),
  row('The IPv6 prefix that identifies a caller', {
    node: node('AddressKeyOptions.v6', 'ratelimit/address.ts', 'const { v6 = «» }'),
    python: python('ipv6_prefix', 'middleware/_options.py', '"ipv6_prefix": «»,'),
    go: go('ByAddress()', 'requestkey.go', 'netip.PrefixFrom(address, «»)'),
  }),
]

const plans = (): Row[] => [
  row('The time zone of allowances', quotaSetting('timeZone')),
  duration('A reservation that is not settled expires after', {
    node: node.passed('ReserveOptions.ttl', LIMITS.reservationTtlMsDefault, 'quota/types.ts'),
    python: python.passed('ttl', LIMITS.reservationTtlMsDefault, 'quota.py'),
    http: { option: 'ttlMs', value: 'never, if the take has no `defaultTtl`', isProse: true },
  }),
  row('A deleted quota keeps its usage', {
    node: node('DeleteQuotaOptions.keepUsage', 'quota/quota-api.ts', 'keepUsage = «» }'),
    python: python('keep_usage', 'client.py', 'keep_usage: bool = «»,'),
    http: http(DeleteQuery.properties, 'keepUsage'),
    cli: { ...http(DeleteQuery.properties, 'keepUsage'), option: '--keep-usage' },
  }),
]

/** A setting of a pool. Python can only update one, so it has no default. */
const poolSetting = (field: keyof typeof POOL_DEFAULTS, flag: string): Cells => ({
  node: { option: `PoolSpec.${field}`, value: POOL_DEFAULTS[field] as Value },
  http: { option: field, value: POOL_DEFAULTS[field] as Value },
  cli: cli('pool set', flag),
})

const shards = (): Row[] => [
  row("The workers in a tenant's shard", poolSetting('shardSize', 'shard-size')),
  row("The pool's class", poolSetting('class', 'class')),
  row('The most workers', poolSetting('workersMax', 'workers-max')),
  row("The most bytes in a worker's ID", poolSetting('workerBytesMax', 'worker-bytes-max')),
  row("The most bytes in a worker's `meta`", poolSetting('metaBytesMax', 'meta-bytes-max')),
  row('The most tenants with their own shard size', poolSetting('sizedTenantsMax', 'sized-tenants-max')),
  row('The most workers of a shard that are replaced in an hour', poolSetting('replacementsMax', 'replacements')),
  duration('A worker that is down keeps its place for', poolSetting('forgetMs', 'forget')),
  duration('Workers enter the map together if they join within', poolSetting('settleMs', 'settle')),
  duration("A tenant's former workers stay in its lookback for", poolSetting('lookbackMs', 'lookback')),
  duration("A worker's TTL", {
    node: node('JoinOptions.ttl', 'pool/worker.ts', 'options.ttl ?? «»,'),
    python: python('ttl', '_pools/serve_options.py', 'seconds("ttl", «»,'),
    go: go('TTL', 'serve.go', 'cmp.Or(o.TTL, «»)'),
    http: http(JOIN, 'ttlMs'),
    cli: cli('pool join', 'ttl'),
  }),
  row("A worker's zone", {
    node: node.passed('JoinOptions.zone', http(JOIN, 'zone').value, 'pool/types.ts'),
    python: python.passed('zone', http(JOIN, 'zone').value, '_pools/serve_options.py'),
    go: go.passed('Zone', http(JOIN, 'zone').value, 'serve.go'),
    http: http(JOIN, 'zone'),
    cli: cli('pool join', 'zone'),
  }),
  row("A worker's weight", {
    node: node.passed('JoinOptions.weight', http(JOIN, 'weight').value, 'pool/types.ts'),
    python: python('weight', '_pools/serve_options.py', 'given.get("weight", «»)'),
    go: go.passed('Weight', http(JOIN, 'weight').value, 'serve.go'),
    http: http(JOIN, 'weight'),
    cli: cli('pool join', 'weight'),
  }),
  row('The wait of `serve` for an ID that is in use', {
    node: node.prose(
      'ServeOptions.wait',
      'two TTLs and 1 s',
      'pool/serve.ts',
      "2 * durationMs(join.ttl ?? LIMITS.ttlMsDefault, 'ttl') + LIMITS.holdMs",
    ),
    python: python.prose('wait', 'two TTLs and 1 s', '_pools/serve_options.py', 'self.expiry = 2 * self.ttl + 1'),
  }),
  row('The workers that a routed call tries', {
    node: node.prose('RouteOptions.attempts', 'the whole shard', 'pool/router.ts', 'attempts = LIMITS.shardSizeMax'),
    python: python.prose('attempts', 'the whole shard', 'pool.py', 'attempts: int | None = None'),
    go: go.prose('Attempts', 'the whole shard', 'route.go', 'By default, it tries them all'),
  }),
  duration('A worker that has left keeps serving for', {
    node: node('ServeOptions.grace', 'pool/serve.ts', 'grace ?? «»,'),
    python: python('grace', '_pools/serve_options.py', 'seconds("grace", «»,'),
    go: go('Grace', 'serve.go', 'cmp.Or(o.Grace, «»)'),
  }),
  duration("The time limit of a worker's drain", {
    node: node('ServeOptions.drainTimeout', 'pool/serve.ts', 'drainTimeout ?? «»,'),
    python: python('drain_timeout', '_pools/serve_options.py', 'seconds("drain_timeout", «»,'),
  }),
  duration('The time limit of a health check', {
    node: node('ServeOptions.healthTimeout', 'pool/serve.ts', 'healthTimeout ?? «»,'),
    python: python('health_timeout', '_pools/serve_options.py', 'seconds("health_timeout", «»,'),
  }),
]

export const defaultRows = (): Readonly<Record<string, readonly Row[]>> => ({
  'The client': client(),
  'Locks and leaders': locks(),
  'Schedules and jobs': schedules(),
  Partitions: partitions(),
  'Rate limits': rateLimits(),
  'Rate-limit middleware': middleware(),
  Plans: plans(),
  Shards: shards(),
})
