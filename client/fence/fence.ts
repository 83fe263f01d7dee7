/**
 * Fencing at the resource: record the highest fencing token seen and reject every lower one. This stops a holder that
 * lost its lease without noticing (a process pause, a suspended machine), and does not depend on any clock.
 */
import { checkToken } from '@leasehold/protocol'
import { brandError, checked, LeaseLostError } from '../errors.js'

/** Storage for the highest fencing token of each resource. It must be kept with the resource that it protects. */
export interface FenceStore {
  /**
   * Stores `token` if it is higher than the stored fencing token, and returns the higher of the two.
   * Must be atomic: of two concurrent calls, one must observe the other's token.
   */
  raise(resource: string, token: number): Promise<number> | number
}

/** The fencing token is lower than the highest that the resource has seen, so its lease has been superseded. */
export class FencedError extends LeaseLostError {
  override readonly name = 'FencedError'
  /** The resource that rejected the fencing token. */
  readonly resource: string
  /** The highest fencing token that the resource has seen. */
  readonly highest: number

  constructor(resource: string, token: number, highest: number) {
    super(resource, token, 'superseded', 'no')
    this.resource = resource
    this.highest = highest
  }
}

brandError(FencedError, 'FencedError')

/** Rejects superseded fencing tokens. Created by {@link createFence}. */
export interface Fence {
  /**
   * Records `token`, and resolves if it is at least as high as every earlier fencing token for `resource`.
   *
   * @throws {@link FencedError} if the resource has seen a higher fencing token.
   * @throws `INVALID_ARGUMENT` if `token` is not a positive safe integer.
   */
  check(resource: string, token: number): Promise<void>
}

/**
 * Creates a fence backed by `store`. The check is not atomic with a write that follows it. For an atomic check and
 * write, use `sqlFence` or `LevelFenceStore.write`.
 *
 * @example
 * ```ts
 * const fence = createFence(memoryFenceStore())
 * await fence.check('disk/1', 35)
 * await fence.check('disk/1', 34) // rejects with FencedError
 * ```
 */
export function createFence(store: FenceStore): Fence {
  return {
    async check(resource, token) {
      const highest = await store.raise(resource, checkedToken(token))
      if (token < highest) throw new FencedError(resource, token, highest)
    },
  }
}

/** Creates an in-memory store, for tests and for resources that do not outlive the process. */
export function memoryFenceStore(): FenceStore {
  const highest = new Map<string, number>()
  return {
    raise(resource, token) {
      const raised = Math.max(token, highest.get(resource) ?? 0)
      highest.set(resource, raised)
      return raised
    },
  }
}

/** Validates a fencing token. Throws `INVALID_ARGUMENT`. */
export function checkedToken(token: unknown): number {
  return checked(() => checkToken(token))
}
