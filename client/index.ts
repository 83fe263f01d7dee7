/** The thin client of Leasehold: leases with fencing tokens, checked locally, renewed on use. */
export type {
  Bandwidth,
  ChainedEvent,
  CriticalityName,
  Duration,
  ErrorCode,
  LossReason,
  PoolClass,
  PoolSpec,
  QuotaSpec,
  TakenHow,
} from '@leasehold/protocol'
export { Client, createClient } from './client.js'
export { systemWorld, type World } from './core/environment.js'
export {
  type Executed,
  LeaseHeldError,
  LeaseholdError,
  LeaseLostError,
  NeverAdmittedError,
  NotTransferredError,
} from './errors.js'
export type { LeadOptions, Work } from './lease/lead.js'
export type { Lease } from './lease/lease.js'
export type { UnderLease } from './lease/with-lease.js'
export type { Pool } from './pool/pool.js'
export type {
  JoinOptions,
  PoolChange,
  PoolChangeOptions,
  PoolInfo,
  PoolListOptions,
  PoolOptions,
  PoolPage,
  PoolShard,
  PoolWish,
  ShardOptions,
  ShardWorker,
} from './pool/types.js'
export type { PoolWorker } from './pool/worker.js'
export type { Quota } from './quota/quota.js'
export type { Reservation } from './quota/reservation.js'
export type {
  Admission,
  AdmitOptions,
  KeyInfo,
  QuotaCounts,
  QuotaInfo,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  QuotaWish,
  ReserveOptions,
  Taken,
  TakeOptions,
  TopKeys,
  TopKeysOptions,
  TryTaken,
} from './quota/types.js'
export type {
  CacheStats,
  Channel,
  Channels,
  ClientStats,
  ConnectionEvent,
  LeaseChange,
  RequestEvent,
  RetryEvent,
} from './stats/types.js'
export type { Clocks, Timer } from './time/clocks.js'
export type { Dial, Socket, SocketEvents } from './transport/socket.js'
export type {
  AcquireOptions,
  ClientOptions,
  CloseOptions,
  GetOptions,
  HandoverOptions,
  HistoryOptions,
  HistoryPage,
  LeadVerdict,
  LeaseEvent,
  LeaseInfo,
  LeasePage,
  ListOptions,
  RetryOptions,
  TlsOptions,
  TryAcquireOptions,
  WaitOptions,
  WatchOptions,
} from './types.js'
export type { Watch } from './watch/watch.js'
