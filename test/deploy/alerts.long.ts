/**
 * Evaluates every alert rule with promtool. Each case has two clusters in one Prometheus: one beyond the threshold and
 * one just short of it. The alert must fire for the first alone.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from '#tap'
import { LOOPS, NO_LOOPS, play } from '../server/machine/pools/crash-scenarios.js'
import { scratch } from '../support/process.js'
import { programsMissing, runProgram } from './programs.js'

const RULES = fileURLToPath(new URL('../../../docs/monitoring/alerts.yaml', import.meta.url))
const skip = programsMissing('promtool')
const HOUR = 3_600
/** Samples per series, 30 s apart. */
const SAMPLES = 150

/** A constant, or promtool's notation for a series. */
type Values = number | string
/** A series, with its values in the firing cluster and in the quiet one. The default instance is n1. */
type Series = readonly [selector: string, firing: Values, quiet: Values]

const perSecond = (rate: number): string => `0+${rate * 30}x${SAMPLES}`
const RECEIVED: Series = ['leasehold_requests_received_total', perSecond(100), perSecond(100)]
const READY: Series = ['leasehold_ready', 1, 1]
const BUDGET: Series = ['leasehold_state_budget_bytes', 100, 100]
const ETCD_QUOTA: Series = ['leasehold_etcd_quota_bytes', 100, 100]
const USAGE_BUDGET: Series = ['leasehold_usage_budget_bytes', 100, 100]
const ASSIGNMENT_LIMITS: Series[] = [
  ['leasehold_key_plans_limit', 100, 100],
  ['leasehold_key_anchors_limit', 200, 200],
]

const THROTTLED = 'leasehold_quota_total_throttled_keys'
const EVICTED = 'leasehold_quota_keys_evicted'

const problem = (labels: string): string => `leasehold_job_problem{name="a",${labels}}`
const link = (from: string, to: string): string =>
  `leasehold_peer_link_up{instance="${from}",peer="${to}",link="${[from, to].sort()}"}`

const CASES: Readonly<Record<string, readonly Series[]>> = {
  ClusterDown: [
    ['leasehold_ready', 0, 0],
    ['leasehold_ready{instance="n2"}', 0, 1],
  ],
  // In the quiet cluster, a deploy has added a member for a while.
  MemberMissing: [
    READY,
    ['up', 1, 1],
    ['leasehold_ready{instance="n2"}', '1x25 stale', '_x15 1x10 stale'],
    ['up{instance="n2"}', '1x25 stale', '_x15 1x10 stale'],
  ],
  // The quiet job is down too, but is not Leasehold.
  MemberDown: [
    ['up', `1 1 0x${SAMPLES}`, 0],
    ['leasehold_ready', '1 1 stale', '_'],
  ],
  MemberNotReady: [['leasehold_ready', 0, '1x33 0x9']],
  EtcdDown: [['leasehold_etcd_up', 0, '1x33 0x9']],
  EtcdNearlyFull: [['leasehold_etcd_used_bytes', 61, 59], ETCD_QUOTA],
  EtcdSizeUnknown: [['leasehold_etcd_size_unknown', 1, '0x33 1x9']],
  EtcdAlarm: [['leasehold_etcd_alarms', 1, 0]],
  EtcdFileLarge: [['leasehold_etcd_file_ratio', 0.81, 0.79]],
  // In the quiet cluster, n1 can still use one endpoint. In the other, n3 has already lost etcd.
  EtcdCannotReconnect: [
    ['leasehold_etcd_endpoints', 3, 3],
    ['leasehold_etcd_endpoints_failing', 3, 2],
    ['leasehold_etcd_up', 1, 1],
    ['leasehold_etcd_endpoints{instance="n2"}', 3, 3],
    ['leasehold_etcd_endpoints_failing{instance="n2"}', 3, 3],
    ['leasehold_etcd_up{instance="n2"}', 1, 1],
    ['leasehold_etcd_endpoints{instance="n3"}', 3, 3],
    ['leasehold_etcd_endpoints_failing{instance="n3"}', 0, 0],
    ['leasehold_etcd_up{instance="n3"}', 0, 0],
  ],
  // In the quiet cluster, one node of etcd has just been restarted, and n2 is covered by EtcdDown.
  EtcdEndpointFailing: [
    ['leasehold_etcd_up', 1, 1],
    ['leasehold_etcd_endpoints_failing', 1, '0x33 1x9'],
    ['leasehold_etcd_up{instance="n2"}', 1, 0],
    ['leasehold_etcd_endpoints_failing{instance="n2"}', 0, 3],
  ],
  EtcdCertificateExpiresSoon: [['leasehold_etcd_certificate_end_seconds', 167 * HOUR, 169 * HOUR]],
  EtcdCompactionDenied: [['leasehold_etcd_compaction_denied', 1, 0]],
  EtcdNotCompacted: [['leasehold_etcd_compaction_overdue', 1, 0]],
  // In the quiet cluster, the database restarts, and n2 is covered by PostgresAwaitingRecovery.
  PostgresDown: [
    ['leasehold_postgres_up', 0, '1x39 0 1x9'],
    ['leasehold_postgres_awaiting_recovery', 0, 0],
    ['leasehold_postgres_up{instance="n2"}', 1, 0],
    ['leasehold_postgres_awaiting_recovery{instance="n2"}', 0, 1],
    ['leasehold_postgres_up{instance="n3"}', 1, 0],
    ['leasehold_postgres_wait{instance="n3",cause="words"}', '_', 1],
  ],
  PostgresAwaitingRecovery: [['leasehold_postgres_awaiting_recovery', 1, 0]],
  PostgresVacuumBlocked: [['leasehold_postgres_vacuum_blocked', 1, 0]],
  // n2 is a follower, or has no monthly quota.
  UsageTableBehind: [
    ['leasehold_usage_table_lag_seconds', 301, 299],
    ['leasehold_usage_table_lag_seconds{instance="n2"}', 0, 0],
  ],
  UsageTableNoSchema: [
    ['leasehold_usage_table_schema_missing', 1, '0x25 1x20'],
    ['leasehold_usage_table_schema_missing{instance="n2"}', 0, 0],
  ],
  // In the quiet cluster, a deploy sets the flag.
  PostgresFailoverFlagDiffers: [
    ['leasehold_postgres_lossless_failover', 1, '0x30 1x20'],
    ['leasehold_postgres_lossless_failover{instance="n2"}', 0, '0x45 1x9'],
  ],
  Overloaded: [
    RECEIVED,
    ['leasehold_refusals_total{cause="busy"}', perSecond(1.1), perSecond(0.9)],
    ['leasehold_refusals_total{cause="share"}', 0, perSecond(50)],
  ],
  RequestsFailing: [
    READY,
    RECEIVED,
    ['leasehold_requests_total{outcome="failed",reason="NO_QUORUM"}', perSecond(1.1), perSecond(0.9)],
    ['leasehold_requests_total{outcome="failed",reason="OVERLOADED"}', 0, perSecond(50)],
  ],
  DiskNearlyFull: [READY, ['leasehold_disk_low', 1, 0]],
  CertificateExpiresToday: [
    ['leasehold_certificate_end_seconds', 23 * HOUR, 25 * HOUR],
    ['leasehold_certificate_end_seconds{instance="plaintext"}', 0, 0],
  ],
  HeapNearlyFull: [
    ['nodejs_heap_size_used_bytes', 81, 79],
    ['leasehold_heap_limit_bytes', 100, 100],
    ['nodejs_heap_size_used_bytes{instance="n2"}', 90, 90],
    ['leasehold_heap_limit_bytes{instance="n2"}', 100, 100],
  ],
  MemberHeapNearlyFull: [
    ['nodejs_heap_size_used_bytes', 81, 79],
    ['leasehold_heap_limit_bytes', 100, 100],
  ],
  PoolFrozen: [['leasehold_pool_frozen{pool="p"}', 1, 0]],
  StateBudgetExhausted: [BUDGET, ['leasehold_state_bytes', 96, 94]],
  UsageBudgetExhausted: [USAGE_BUDGET, ['leasehold_usage_bytes', 96, 94]],
  // n2 has no usage of allowances.
  DateJumped: [
    ['leasehold_date_jump_seconds', -6, 0],
    ['leasehold_usage_keys', 1, 1],
    ['leasehold_date_jump_seconds{instance="n2"}', 0, 60],
    ['leasehold_usage_keys{instance="n2"}', 0, 0],
  ],
  ClientOverShare: [['leasehold_refusals_total{cause="share"}', perSecond(1.1), perSecond(0.9)]],
  SlowDisk: [
    ['leasehold_flush_seconds_sum', perSecond(0.51), perSecond(0.49)],
    ['leasehold_flush_seconds_count', perSecond(10), perSecond(10)],
  ],
  // At one byte per second, the disks last 23 and 26 hours.
  DiskFillingUp: [['leasehold_disk_free_bytes', `${23 * HOUR}-30x${SAMPLES}`, `${26 * HOUR}-30x${SAMPLES}`]],
  MemberLagging: [
    ['leasehold_applied_index', 1, 1],
    ['leasehold_applied_index{instance="n2"}', 100_002, 100_000],
  ],
  ConnectionsRefused: [['leasehold_connections_refused_total{reason="credential"}', '0x35 1x9', 7]],
  CertificateExpiresSoon: [
    ['leasehold_certificate_end_seconds', 167 * HOUR, 169 * HOUR],
    ['leasehold_certificate_end_seconds{instance="plaintext"}', 0, 0],
  ],
  // In the quiet cluster, a new member copies the history.
  HistoryIncomplete: [['leasehold_history_missing_events', 1, '0x33 9x9']],
  EventLoopStalled: [['leasehold_loop_stall_seconds', 0.6, 0.4]],
  ClockRunsFast: [['leasehold_cluster_pace', 1.011, 1.009]],
  ClockDiffers: [['leasehold_clock_offset_seconds', -6, 4]],
  // Only the leader's view counts.
  VoterUnreachable: [
    ['leasehold_voters', 3, 3],
    ['leasehold_voters_live', 2, 2],
    ['leasehold_leading', 1, 0],
  ],
  // In the quiet cluster, n3 is down, a process that n2 has replaced still runs, and one link is briefly lost.
  PeerLinkDown: [
    [link('n2', 'n3'), 0, 0],
    [link('n3', 'n2'), 0, '_'],
    [link('n1', 'n3'), 1, 0],
    [link('n1', 'n2'), 1, '1x37 0x9'],
    [link('n2', 'n1'), 1, '1x37 0x9'],
    ['leasehold_peer_link_up{instance="old",peer="n3",link="n2,n3"}', '_', 0],
  ],
  FrequentLeaderChanges: [['leasehold_leader_changes_total', '0x30 6x20', '0x30 4x20']],
  MemberRestarts: [READY, ['process_start_time_seconds', '1 2 3 4x50', '1 2 3x50']],
  HighCpu: [READY, ['process_cpu_seconds_total', perSecond(0.95), perSecond(0.85)]],
  PoolWorkersDown: [
    ['leasehold_pool_workers{pool="p",state="down"}', 11, 9],
    ['leasehold_pool_workers{pool="p",state="up"}', 100, 100],
  ],
  // n2 is cut off, and has not applied the pool's deletion.
  PoolCrashLoop: [
    READY,
    ['leasehold_pool_crash_loop{pool="p"}', 1, 0],
    ['leasehold_ready{instance="n2"}', 0, 0],
    ['leasehold_pool_crash_loop{instance="n2",pool="p"}', 0, 1],
  ],
  PoolWorkersWaiting: [['leasehold_pool_workers{pool="p",state="waiting"}', 1, 0]],
  StateBudgetNearlyUsed: [BUDGET, ['leasehold_state_bytes', 81, 79]],
  UsageBudgetNearlyUsed: [USAGE_BUDGET, ['leasehold_usage_bytes', 71, 69]],
  PlansOrAnchorsNearMaximum: [...ASSIGNMENT_LIMITS, ['leasehold_key_plans', 81, 79], ['leasehold_key_anchors', 0, 0]],
  // A lagging member has not applied the latest backup's record.
  BackupMissing: [
    ['leasehold_backup_age_seconds', 27 * HOUR, 25 * HOUR],
    ['leasehold_backup_age_seconds{instance="n2"}', 49 * HOUR, 49 * HOUR],
  ],
  JwtKeysStale: [['leasehold_jwt_issuers_failing', 1, '0x30 1x20']],
  // In the quiet cluster, a later attempt has succeeded.
  JobFailing: [
    READY,
    [problem('kind="job",problem="failing"'), 1, '_x33 1x7 stale'],
    [problem('kind="leader",problem="failing"'), '_', 1],
  ],
  // Two failures in a row count for 5 minutes.
  LeaderOrPartitionsFailing: [
    READY,
    [problem('kind="leader",problem="failing"'), 1, '_x28 1x12'],
    [problem('kind="job",problem="failing"'), '_', 1],
    [problem('kind="group",problem="workers_failing"'), '_', 1],
  ],
  PartitionWorkersFailing: [READY, [problem('kind="group",problem="workers_failing"'), 1, '_x28 1x12']],
  // n2 is cut off, so it has not applied the latest success.
  JobOverdue: [
    READY,
    [problem('kind="job",problem="overdue"'), 1, '_'],
    ['leasehold_ready{instance="n2"}', 0, 0],
    [problem('instance="n2",kind="job",problem="overdue"'), 1, 1],
  ],
  // In the quiet cluster, partitions move during a long deployment.
  LeaderOrPartitionsUnowned: [READY, [problem('kind="group",problem="unowned"'), 1, '1x13 stale _ 1x13 stale _ 1x13']],
  // The quiet cluster has a spike of 5 minutes, and a shadow quota.
  TotalThrottling: [
    [`${THROTTLED}{quota="a"}`, 1, '0x30 9x10'],
    ['leasehold_quota_total_shadow_throttled_keys{quota="b"}', 0, 9],
  ],
  // The quiet cluster evicted keys long ago, and again for 5 minutes.
  QuotaKeysEvicted: [[EVICTED, '0+1x50', '500x29 500+100x10']],
  OutcomeRecordsNearMaximum: [
    ['leasehold_outcome_records_in_use', 91, 89],
    ['leasehold_outcome_records_limit', 100, 100],
  ],
}

/** The other causes of alerts that have several. */
const FURTHER_CASES: readonly (readonly [alert: string, ...Series[]])[] = [
  ['EtcdNearlyFull', ['leasehold_etcd_file_ratio', 0.96, 0.94]],
  // The size has become unknown.
  ['EtcdNearlyFull', ETCD_QUOTA, ['leasehold_etcd_used_bytes', '61 stale', '61 59 stale']],
  // n2 has no usage of allowances.
  [
    'EtcdNearlyFull',
    ['leasehold_etcd_used_bytes', 46, 44],
    ETCD_QUOTA,
    ['leasehold_usage_keys', 1, 1],
    ['leasehold_etcd_used_bytes{instance="n2"}', 0, 55],
    ['leasehold_etcd_quota_bytes{instance="n2"}', 100, 100],
    ['leasehold_usage_keys{instance="n2"}', 0, 0],
  ],
  [
    'CertificateExpiresToday',
    ['leasehold_certificate_end_seconds', 99 * HOUR, 99 * HOUR],
    ['leasehold_etcd_certificate_end_seconds', 23 * HOUR, 25 * HOUR],
  ],
  ['RequestsFailing', READY, ...CASES.Overloaded!],
  // The leader is not ready, and cannot hand over.
  ['DiskNearlyFull', ['leasehold_disk_low', 1, 1], ['leasehold_ready', 0, 0], ['leasehold_leading', 1, 0]],
]

/** The labels of `leasehold_job_problem` that make each alert fire. */
const JOB_PROBLEMS = [
  ['JobFailing', 'kind="job",problem="failing"'],
  ['LeaderOrPartitionsFailing', 'kind="group",problem="failing"'],
  ['PartitionWorkersFailing', 'kind="group",problem="workers_failing"'],
  ['JobOverdue', 'kind="job",problem="overdue"'],
  ['LeaderOrPartitionsUnowned', 'kind="leader",problem="unowned"'],
] as const

function inputSeries(selector: string, job: string, values: Values) {
  const [, name, labels = ''] = /^(\w+)(?:\{(.*)\})?$/.exec(selector)!
  const instance = labels.includes('instance=') ? '' : 'instance="n1",'
  return {
    series: `${name}{job="${job}",${instance}${labels}}`,
    values: typeof values === 'number' ? `${values}x${SAMPLES}` : values,
  }
}

function testGroup(alert: string, series: readonly Series[], job = 'firing') {
  const firing = `group by (job) (ALERTS{alertname="Leasehold${alert}",alertstate="firing"})`
  return {
    name: alert,
    interval: '30s',
    input_series: series.flatMap(([selector, bad, good]) => [
      inputSeries(selector, job, bad),
      inputSeries(selector, 'quiet', good),
    ]),
    promql_expr_test: [
      {
        expr: firing,
        eval_time: alert === 'DiskFillingUp' ? '65m' : '20m',
        exp_samples: [{ labels: `{job="${job}"}`, value: 1 }],
      },
    ],
  }
}

/** Both members report a failing job. Its error and holder change at 19 minutes, when n1 stops being ready. */
function changingCauseGroup() {
  const failure = (labels: string) => `leasehold_job_last_failure_seconds{name="a",${labels}}`
  const series: [string, Values][] = [
    ['leasehold_ready', '1x37 0x9'],
    ['leasehold_ready{instance="n2"}', 1],
    [problem('kind="job",problem="failing"'), 1],
    [problem('instance="n2",kind="job",problem="failing"'), 1],
    ['leasehold_job_problem{instance="n2",name="(other)",kind="job",problem="failing"}', 3],
    [failure('error="TypeError",holder="web-1"'), 100],
    [failure('instance="n2",error="TypeError",holder="web-1"'), '100x37 stale'],
    [failure('instance="n2",error="{{ 1 }}",holder="web-2"'), '_x38 200x9'],
  ]
  const alert = (name: string, cause: string) => ({
    exp_labels: { job: 'c', name, severity: 'ticket' },
    exp_annotations: {
      summary: `c: job ${name} is failing${cause}`,
      runbook: 'docs/monitoring/runbook.md#job-failing',
    },
  })
  const at = (time: string, cause: string) => ({
    eval_time: time,
    alertname: 'LeaseholdJobFailing',
    exp_alerts: [alert('a', cause), alert('(other)', '')],
  })
  return {
    name: 'one alert for each name, which outlasts a change of its cause',
    interval: '30s',
    input_series: series.map(([selector, values]) => inputSeries(selector, 'c', values)),
    alert_rule_test: [at('18m', ': TypeError on web-1'), at('20m', ': {{ 1 }} on web-2')],
  }
}

/** Work that restarts once is failing for 6 minutes. In the other cluster, a deploy interrupts a lasting fault for 2. */
function restartGroup([alert, labels]: (typeof JOB_PROBLEMS)[number]) {
  const firing = `group by (job) (ALERTS{alertname="Leasehold${alert}",alertstate="firing"})`
  const at = (time: string, jobs: readonly string[]) => ({
    expr: firing,
    eval_time: time,
    exp_samples: jobs.map((job) => ({ labels: `{job="${job}"}`, value: 1 })),
  })
  const failing = { restarted: '1x12 stale', deployed: '1x29 stale _x3 1x15 stale' }
  return {
    name: `${alert} ignores one restart, and outlasts a deploy`,
    interval: '30s',
    input_series: Object.entries(failing).flatMap(([job, values]) => [
      inputSeries('leasehold_ready', job, 1),
      inputSeries(problem(labels), job, values),
    ]),
    promql_expr_test: [at('6m', []), at('16m', ['deployed']), at('20m', ['deployed']), at('30m', [])],
  }
}

/** In each cluster, the leader n1 restarts after 10 minutes, and n2 takes over. Only one has a lasting cause. */
function failoverGroup() {
  const throttled = (instance: string) => `${THROTTLED}{instance="${instance}",quota="search"}`
  const series: [job: string, selector: string, Values][] = [
    // Neither member has a report at the scrapes just after the change.
    ['lasting', throttled('n1'), '2x19 stale _x3 2x60'],
    ['lasting', throttled('n2'), '2x19 stale _ 2x60'],
    ['lasting', EVICTED, '0+3x19 stale _x3 0x60'],
    ['lasting', `${EVICTED}{instance="n2"}`, '0x21 0+3x60'],
    // The takes that queued up during the election arrive together.
    ['brief', throttled('n1'), '0x19 stale _x3 0x60'],
    ['brief', throttled('n2'), '0x19 stale 50 50 0x60'],
    ['brief', EVICTED, '900x19 stale _x3 0 40x60'],
    ['brief', `${EVICTED}{instance="n2"}`, '700x21 750x60'],
  ]
  const alert = (alertname: string, labels: object, summary: string, anchor: string) => ({
    eval_time: '17m',
    alertname,
    exp_alerts: [
      {
        exp_labels: { job: 'lasting', ...labels, severity: 'ticket' },
        exp_annotations: { summary, runbook: `docs/monitoring/runbook.md#${anchor}` },
      },
    ],
  })
  return {
    name: 'a restart of the leader neither raises nor delays the alerts of per-key quotas',
    interval: '30s',
    input_series: series.map(([job, selector, values]) => inputSeries(selector, job, values)),
    alert_rule_test: [
      alert(
        'LeaseholdTotalThrottling',
        { quota: 'search' },
        'lasting: the total of quota search throttles 2 of its keys',
        'total-throttling',
      ),
      alert(
        'LeaseholdQuotaKeysEvicted',
        {},
        'lasting evicted 30 per-key buckets in 5 minutes, whose keys can exceed their rates',
        'quota-keys-evicted',
      ),
    ],
    promql_expr_test: [
      { expr: 'count_over_time(ALERTS{job="brief",alertstate="firing"}[40m])', eval_time: '40m', exp_samples: [] },
    ],
  }
}

/** Each cluster's samples come from the state machine. */
function crashLoopGroup() {
  const input_series = Object.entries({ ...LOOPS, ...NO_LOOPS }).flatMap(([job, scenario]) => {
    const values = play(scenario).map(({ crashLoop }) => Number(crashLoop))
    return [
      inputSeries('leasehold_ready', job, 1),
      inputSeries('leasehold_pool_crash_loop{pool="p"}', job, values.join(' ')),
    ]
  })
  const expr = 'group by (job) (count_over_time(ALERTS{alertname="LeaseholdPoolCrashLoop",alertstate="firing"}[20m]))'
  const exp_samples = Object.keys(LOOPS).map((job) => ({ labels: `{job="${job}"}`, value: 1 }))
  return {
    name: 'a crash loop fires, but not one crash, a rolling restart or an outage',
    interval: '30s',
    input_series,
    promql_expr_test: [{ expr, eval_time: '20m', exp_samples }],
  }
}

function brokenLinkGroup() {
  const exp_labels = { job: 'c', link: 'n2,n3', severity: 'ticket' }
  const exp_annotations = {
    summary: 'c: n2 and n3 are running, but cannot reach each other',
    runbook: 'docs/monitoring/runbook.md#peer-link-down',
  }
  return {
    name: 'one alert names both ends of a link',
    interval: '30s',
    input_series: [link('n2', 'n3'), link('n3', 'n2')].map((selector) => inputSeries(selector, 'c', 0)),
    alert_rule_test: [
      { eval_time: '3m', alertname: 'LeaseholdPeerLinkDown', exp_alerts: [{ exp_labels, exp_annotations }] },
    ],
  }
}

function waitGroup() {
  const accept = 'leasehold recover postgres --accept-loss --wait DURATION'
  const waits = {
    a: [
      { cause: 'words', members: 'n2, n3', command: accept },
      `n2, n3. If they have crashed, stop the old primary, and run \`${accept}\``,
    ],
    b: [{ cause: 'outsider', members: 'n2' }, 'n2. The wait ends by itself within 2 minutes'],
    c: [{}, 'an operator. Stop the old primary, and run `leasehold recover postgres`'],
  } as const
  const input_series = Object.entries(waits).flatMap(([job, [labels]]) => {
    const pairs = Object.entries(labels).map(([name, value]) => `${name}="${value}"`)
    const wait = pairs.length === 0 ? [] : [inputSeries(`leasehold_postgres_wait{${pairs}}`, job, 1)]
    return [inputSeries('leasehold_postgres_awaiting_recovery', job, Number(job !== 'b')), ...wait]
  })
  const exp_alerts = Object.entries(waits).map(([job, [labels, text]]) => ({
    exp_labels: { job, ...labels, severity: 'page' },
    exp_annotations: {
      summary: `${job} serves nothing, and waits for ${text}`,
      runbook: 'docs/monitoring/runbook.md#postgresql-awaiting-recovery',
    },
  }))
  return {
    name: 'one alert says for whom a cluster waits, and what ends the wait',
    interval: '30s',
    input_series,
    alert_rule_test: [{ eval_time: '1m', alertname: 'LeaseholdPostgresAwaitingRecovery', exp_alerts }],
  }
}

/** Two members on PostgreSQL. After 20 minutes, a deploy replaces both with new names, which overlap for a minute. */
function replacedMembersGroup() {
  const member = (name: string, peer: string, isOld: boolean, leading: number): [string, Values][] => {
    const during = (value: number) => (isOld ? `${value}x41 stale` : `_x40 ${value}x${SAMPLES}`)
    const gauges = { up: 1, leasehold_ready: 1, leasehold_leading: leading, leasehold_postgres_up: 1 }
    return [
      ...Object.entries(gauges).map(([gauge, value]): [string, Values] => [
        `${gauge}{instance="${name}"}`,
        during(value),
      ]),
      [`leasehold_applied_index{instance="${name}"}`, during(isOld ? 1 : 1_000_000)],
      [link(name, peer), during(1)],
    ]
  }
  const series: [string, Values][] = [
    ...[
      member('a', 'b', true, 1),
      member('b', 'a', true, 0),
      member('c', 'd', false, 1),
      member('d', 'c', false, 0),
    ].flat(),
    // The old names stay registered for a while.
    ...['c', 'd'].flatMap((from) => ['a', 'b'].map((to): [string, Values] => [link(from, to), '_x40 1 1 0x10 stale'])),
  ]
  return {
    name: 'nothing fires when a deploy replaces every member',
    interval: '30s',
    input_series: series.map(([selector, values]) => inputSeries(selector, 'leasehold', values)),
    promql_expr_test: [{ expr: 'count_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: '1h', exp_samples: [] }],
  }
}

t.test('every alert has a case', async (t) => {
  const alerts = [...readFileSync(RULES, 'utf8').matchAll(/- alert: Leasehold(\w+)/g)].map(([, name]) => name)
  t.same(Object.keys(CASES).sort(), alerts.sort())
})

t.test('promtool accepts the rules and their tests', { skip }, async (t) => {
  const checked = await runProgram(['promtool', 'check', 'rules', '--lint-fatal', RULES])
  t.equal(checked.code, 0, `check rules: ${checked.stdout.trim().split('\n').at(-1)}${checked.stderr}`)
  const tests: object[] = Object.entries(CASES).map(([alert, series]) => testGroup(alert, series))
  // A member that was never scraped is recognized by the job's name.
  for (const alert of ['MemberDown', 'ClusterDown']) tests.push(testGroup(alert, [['up', 0, 0]], 'leasehold'))
  for (const [alert, ...series] of FURTHER_CASES) tests.push(testGroup(alert, series))
  // The last worker of a pool stays down after it has left. If it crashed, the pool is frozen instead.
  tests.push(
    testGroup('PoolWorkersDown', [
      ['leasehold_pool_workers{pool="p",state="down"}', 2, 1],
      ['leasehold_pool_workers{pool="p",state="up"}', 0, 0],
    ]),
  )
  tests.push(
    testGroup('PlansOrAnchorsNearMaximum', [
      ...ASSIGNMENT_LIMITS,
      ['leasehold_key_plans', 0, 0],
      ['leasehold_key_anchors', 161, 159],
    ]),
  )
  // The scraper may read no names.
  for (const [alert, labels] of JOB_PROBLEMS)
    tests.push(testGroup(alert, [READY, [`leasehold_job_problem{name="(other)",${labels}}`, 2, 0]]))
  tests.push(changingCauseGroup(), ...JOB_PROBLEMS.slice(0, 2).map(restartGroup), brokenLinkGroup(), waitGroup())
  tests.push(replacedMembersGroup(), failoverGroup(), crashLoopGroup())
  const file = join(scratch(t), 'tests.yaml')
  writeFileSync(file, JSON.stringify({ rule_files: [RULES], evaluation_interval: '1m', tests }))
  const tested = await runProgram(['promtool', 'test', 'rules', file])
  t.equal(tested.code, 0, `test rules: ${tests.length} cases ${tested.stderr}`)
})
