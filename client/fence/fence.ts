/**
 * Fencing at the resource: record the highest fencing token seen and reject every lower one. This stops a holder that
 * lost its lease without noticing (a process pause, a suspended machine), and does not depend on any clock. Holders that
 * share a lease are fenced per slot: see token.ts.
 */
import { brandError, LeaseholdError, LeaseLostError } from '../errors.js'
import { type AnyToken, checkedGrant, checkedRaise, fenceKeys, type IntegerLike } from './token.js'

/** Storage for the highest fencing token of each resource. It must be kept with the resource that it protects. */
export interface FenceStore {
  /**
   * Stores `token` if it is higher than the stored fencing token, and returns the higher of the two.
   * Must be atomic: of two concurrent calls, one must observe the other's token. If a lease is checked instead of a
   * number, the store also gets keys of the form `RESOURCE#slot:...`.
   */
  raise(resource: string, token: number): Promise<number> | number
  /**
   * Returns the stored fencing token, or 0. Must observe every completed `raise`. Without this method, a check of a
   * plain number calls only `raise(resource, token)`, so it does not notice newer holders of a shared lease.
   */
  storedToken?(resource: string): Promise<number> | number
}

/**
 * `LEASE_LOST`: the fencing token is lower than the highest that the resource has seen, so its lease has been
 * superseded.
 */
export class FencedError extends LeaseLostError {
  override readonly name = 'FencedError'
  /** The resource that rejected the fencing token. */
  readonly resource: string
  /** The highest fencing token that the resource has seen from a holder that excludes this one. */
  readonly highest: number

  constructor(resource: string, token: IntegerLike, highest: IntegerLike) {
    super(resource, Number(token), 'superseded', 'no')
    this.resource = resource
    this.highest = Number(highest)
  }
}

brandError(FencedError, 'FencedError')

/** It supersedes nothing, so raising a key to it only reads the key. */
const LOWEST_TOKEN = 1

/** Rejects superseded fencing tokens. Created by {@link createFence}. */
export interface Fence {
  /**
   * Records `token`, and resolves unless `resource` has seen a higher one that supersedes it: in the same slot, or if
   * either grant is exclusive. A number counts as exclusive, so pass the lease itself if it was acquired with `slots`.
   *
   * @throws {@link FencedError} if the token has been superseded.
   * @throws `INVALID_ARGUMENT` if the token is not a positive safe integer (as a number, a bigint or decimal digits),
   * or `slot` is not below `slots`.
   * @throws `INTERNAL` if the store returns something other than the highest token.
   */
  check(resource: string, token: AnyToken): Promise<void>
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
      const grant = checkedGrant(token)
      const { own, other, anySlot } = fenceKeys(resource, grant)
      // Record before reading, so that of two concurrent checks at least one observes the other.
      if (anySlot !== null) await raise(store, anySlot, grant.token)
      const stored = [await raise(store, own, grant.token)]
      if (store.storedToken !== undefined) stored.push(checkedStored(other, (await store.storedToken(other)) ?? 0))
      else if (typeof token === 'object') stored.push(await raise(store, other, LOWEST_TOKEN))
      const highest = Math.max(...stored)
      if (grant.token < highest) throw new FencedError(resource, grant.token, highest)
    },
  }
}

/**
 * A store that returns less than it was given, such as a count of rows or a token cut to 32 bits, would let every token
 * pass. One that returns the previous token does fence, and a second call tells them apart.
 */
async function raise(store: FenceStore, key: string, token: number): Promise<number> {
  const first = checkedStored(key, await store.raise(key, token))
  const highest = first >= token ? first : checkedStored(key, await store.raise(key, token))
  if (highest < token) throw storeError(key, `${highest} after storing ${token}`)
  return highest
}

/** Database drivers return a BIGINT as a number, string or bigint. Anything else would let every token pass. */
function checkedStored(key: string, value: unknown): number {
  if (/^-?\d+$/.test(String(value))) return Number(value)
  throw storeError(key, String(value))
}

function storeError(key: string, returned: string): LeaseholdError {
  const detail = `the fence store returned ${returned} for ${key}: it must return the highest fencing token`
  return new LeaseholdError('INTERNAL', detail, { executed: 'no' })
}

/** A store of this package. Its `raise` throws `INVALID_ARGUMENT` for an invalid fencing token. */
export interface BuiltInFenceStore extends FenceStore {
  /** Like {@link FenceStore.raise}, and also accepts a bigint or a string of digits. */
  raise(resource: string, token: IntegerLike): Promise<number> | number
}

/** Creates an in-memory store, for tests and for resources that do not outlive the process. */
export function memoryFenceStore(): BuiltInFenceStore {
  const highest = new Map<string, number>()
  return {
    raise(resource, token) {
      const raised = Math.max(checkedRaise(token), highest.get(resource) ?? 0)
      highest.set(resource, raised)
      return raised
    },
    storedToken: (resource) => highest.get(resource) ?? 0,
  }
}
