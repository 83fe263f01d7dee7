/** Fencing helpers: let a resource reject writes from a holder whose lease has been superseded. */
export { type FenceHookOptions, fenceHook, type ReplyLike, type RequestLike } from './fastify.js'
export {
  type BuiltInFenceStore,
  createFence,
  type Fence,
  FencedError,
  type FenceStore,
  memoryFenceStore,
} from './fence.js'
export { type LevelFenceStore, type LevelLike, levelFenceStore } from './level.js'
export {
  type PredicateOptions,
  type SqlFence,
  type SqlFenceOptions,
  type SqlStatement,
  type SqlValue,
  sqlFence,
} from './sql.js'
export type { SqlDialect } from './sql-condition.js'
export type { AnyToken, IntegerLike, SlotToken, TokenLike } from './token.js'
