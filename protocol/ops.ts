/**
 * Operation and work class numbers, as used on the wire and in the log. Numbers are never reused. The keys of OP and
 * CLASS are metric label values, so they must not be renamed.
 */

/** Operations that clients can request. */
export const OP = {
  acquire: 1,
  renew: 2,
  release: 3,
  transfer: 4,
  revoke: 5,
  cancelWait: 6,
  quotaSet: 7,
  quotaDelete: 8,
  poolSet: 9,
  poolDelete: 10,
  workerJoin: 11,
  workerCheckIn: 12,
  workerLeave: 13,
  shardAssign: 14,
  shardFree: 15,
  get: 16,
  list: 17,
  history: 18,
  watch: 19,
  unwatch: 20,
  time: 21,
  take: 22,
  draw: 23,
  quotaGet: 24,
  quotaList: 25,
  quotaTop: 26,
  poolGet: 27,
  poolList: 28,
  shardGet: 29,
  poolWatch: 30,
  poolUnwatch: 31,
  keyChange: 32,
  keyPlanSet: 33,
  /** Available only over HTTP. */
  accessChange: 34,
  quotaPause: 35,
  keyBlock: 36,
  workerCordon: 38,
  shardSizeSet: 39,
  /** Available only over HTTP. */
  backupRecord: 40,
} as const

/** Operations that only members append to the log. */
export const INTERNAL_OP = {
  /** Advances cluster time, or takes the place of a command that the leader rejected. */
  noop: 64,
  sweep: 65,
  register: 66,
  waiterLost: 67,
  trimHistory: 68,
  raiseTokens: 69,
  configure: 70,
  allocate: 71,
  trimTombstones: 72,
  storeKeySet: 73,
  extendOffers: 74,
} as const

export type Op = (typeof OP)[keyof typeof OP]
export type InternalOp = (typeof INTERNAL_OP)[keyof typeof INTERNAL_OP]

/** Whether the operation is a write that goes through the log. */
export const isChange = (op: number): boolean =>
  op < OP.get ||
  op === OP.keyPlanSet ||
  op === OP.quotaPause ||
  op === OP.keyBlock ||
  op === OP.accessChange ||
  op === OP.backupRecord ||
  op === OP.workerCordon ||
  op === OP.shardSizeSet

/** Work classes, in the order in which an overloaded member serves them. */
export const CLASS = { renew: 1, release: 2, retried: 3, acquire: 4, read: 5, staleRead: 6, audit: 7 } as const
export type WorkClass = (typeof CLASS)[keyof typeof CLASS]

/** Wire values of request criticality. */
export const CRITICALITY = { default: 0, critical: 1, sheddable: 2 } as const
/**
 * How important a request is. Under overload, servers drop `sheddable` requests first, then `default` requests, and
 * `critical` requests last.
 */
export type CriticalityName = keyof typeof CRITICALITY
export type Criticality = (typeof CRITICALITY)[CriticalityName]

/** The work class of a request. `attempt` counts from 1. */
export function classOf(op: Op, attempt: number): WorkClass {
  switch (op) {
    case OP.renew:
    case OP.workerCheckIn:
      return CLASS.renew
    case OP.release:
    case OP.transfer:
    case OP.cancelWait:
    case OP.workerLeave:
    // A client must not be able to delay the revocation of its key by flooding the member.
    case OP.accessChange:
    // Nor may a flood of takes delay the pause that would stop them.
    case OP.quotaPause:
      return CLASS.release
    case OP.acquire:
    case OP.revoke:
    case OP.quotaSet:
    case OP.quotaDelete:
    case OP.poolSet:
    case OP.poolDelete:
    case OP.workerJoin:
    case OP.shardAssign:
    case OP.shardFree:
    case OP.workerCordon:
    case OP.shardSizeSet:
    case OP.take:
    case OP.draw:
    case OP.keyChange:
    case OP.keyPlanSet:
    case OP.keyBlock:
    case OP.backupRecord:
      return attempt > 1 ? CLASS.retried : CLASS.acquire
    case OP.get:
    case OP.time:
    case OP.quotaGet:
    case OP.poolGet:
    case OP.shardGet:
      return CLASS.read
    case OP.list:
    case OP.watch:
    case OP.unwatch:
    case OP.quotaList:
    case OP.quotaTop:
    case OP.poolList:
    case OP.poolWatch:
    case OP.poolUnwatch:
      return CLASS.staleRead
    case OP.history:
      return CLASS.audit
  }
}
