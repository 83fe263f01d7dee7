/** Names for the decoded commands and queries that handlers take. operations/ declares their fields. */
import type { Message } from './operations/index.js'

export type Acquire = Message<'acquire'>
export type Renew = Message<'renew'>
export type Release = Message<'release'>
export type Transfer = Message<'transfer'>
export type Revoke = Message<'revoke'>
export type CancelWait = Message<'cancelWait'>
export type QuotaSet = Message<'quotaSet'>
export type QuotaDelete = Message<'quotaDelete'>
export type KeyPlanSet = Message<'keyPlanSet'>
export type KeyAnchorSet = Message<'keyAnchorSet'>
export type UsageTake = Message<'usageTake'>
export type UsageReverse = Message<'usageReverse'>
export type UsageAdjust = Message<'usageAdjust'>
export type QuotaPause = Message<'quotaPause'>
export type KeyBlock = Message<'keyBlock'>
export type PoolSet = Message<'poolSet'>
export type PoolDelete = Message<'poolDelete'>
export type WorkerJoin = Message<'workerJoin'>
export type WorkerCheckIn = Message<'workerCheckIn'>
export type WorkerLeave = Message<'workerLeave'>
export type WorkerCordon = Message<'workerCordon'>
export type ShardAssign = Message<'shardAssign'>
export type ShardFree = Message<'shardFree'>
export type ShardSizeSet = Message<'shardSizeSet'>
export type BackupRecord = Message<'backupRecord'>
export type Register = Message<'register'>
export type WaiterLost = Message<'waiterLost'>
export type TrimHistory = Message<'trimHistory'>
export type TrimTombstones = Message<'trimTombstones'>
export type StoreKeySet = Message<'storeKeySet'>
export type ExtendOffers = Message<'extendOffers'>
export type RaiseTokens = Message<'raiseTokens'>
export type Configure = Message<'configure'>
export type Allocate = Message<'allocate'>
export type AccessCommand = Message<'accessChange'>

export type DrawRequest = Omit<Message<'draw'>, 'op'>
export type KeyChange = Omit<Message<'keyChange'>, 'op'>
export type KeyGrant = Omit<Message<'keyGrant'>, 'op'>
export type UsageQuery = Omit<Message<'quotaUsage'>, 'op'>
export type ListQuery = Omit<Message<'list'>, 'op'>
export type HistoryQuery = Omit<Message<'history'>, 'op'>
export type WatchQuery = Omit<Message<'watch'>, 'op'>
export type TopQuery = Omit<Message<'quotaTop'>, 'op'>
export type ShardQuery = Omit<Message<'shardGet'>, 'op'>
