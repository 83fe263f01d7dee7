/**
 * The order of docs/reference/node.md, by region. `Client.acquire` is a method. A class brings the methods that are not
 * listed here, and a type that is not listed follows the first entry that uses it.
 */
import type { Outline } from './reference.js'

const client = (names: string): string[] => names.split(' ').map((name) => `Client.${name}`)
const leaseClient = (names: string): string[] => names.split(' ').map((name) => `LeaseClient.${name}`)

export const OUTLINE: Outline = {
  hubs: ['Client', 'LeaseClient'],
  shared: ['ListOptions', 'LeasePage'],
  regions: {
    client: [
      'createClient',
      'createLeaseClient',
      'Client',
      'LeaseClient',
      'LeaseClient.ready',
      'WaitOptions',
      'Duration',
    ],
    locks: [...leaseClient('withLease acquire tryAcquire resume'), 'leaseName'],
    lease: ['Lease'],
    'several-leases': [...leaseClient('withLeases acquireAll'), 'LeaseGroup'],
    leaders: leaseClient('lead'),
    reading: client('get list revoke watch history'),
    fencing: ['sqlFence', 'createFence', 'memoryFenceStore', 'levelFenceStore', 'fenceHook', 'FencedError'],
    schedules: [...leaseClient('schedule'), ...client('pauseSchedule resumeSchedule triggerSchedule skipSchedule')],
    jobs: leaseClient('runOnce'),
    records: client('listJobs getJob deleteJob'),
    partitions: ['Client.partitions', 'partitionOf'],
    quotas: client('setQuota updateQuota getQuota listQuotas deleteQuota'),
    takes: client('admit check takeAll topKeys'),
    quota: ['Client.quota', 'Quota'],
    middleware: [
      ...['rateLimitHook', 'rateLimitMiddleware', 'rateLimitFetch'],
      ...['rateLimitHeaders', 'rateLimitKey', 'addressKey'],
    ],
    plans: client('setKeyPlan subscribe setKeyAnchor grantTokens getKey resetKey listUsage listAssignments'),
    pools: client('setPool updatePool getPool listPools deletePool'),
    pool: ['Client.pool', 'Pool', 'PoolWorker'],
    stopping: leaseClient('close [Symbol.asyncDispose]'),
    errors: [
      ...['LeaseholdError', 'LeaseHeldError', 'LeaseLostError', 'LossReason', 'NotTransferredError', 'JobFailedError'],
      ...['NeverAdmittedError', 'BillingLostError', 'ShardUnavailableError'],
    ],
    events: [
      'Client.stats',
      'AcquireEvent',
      'TakeEvent',
      'RequestEvent',
      'RetryEvent',
      'ConnectionEvent',
      'LeaseChange',
    ],
    testing: [
      'createTestCluster',
      'TestCluster',
      'TestMachine',
      'TestNetwork',
      'TestTime',
      'TestMember',
      'SeededRandom',
    ],
    other: [
      ...['systemEnvironment', 'Environment', 'Limiter', 'ClientOptions', 'RenewalOptions', 'QuotaInput', 'QuotaSpec'],
      ...['Bandwidth', 'UsagePage', 'KeyState', 'KeyUsage', 'UsageAmounts', 'PoolCrashes', 'OperationEvent'],
      ...['TokenLike', 'NetworkOptions'],
    ],
  },
}
