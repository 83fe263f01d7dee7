/**
 * Fence store in a Level database. Fencing tokens are stored next to the data they protect, so one batch writes both.
 * Atomicity relies on an in-process queue, which suffices because only one process can open a Level database.
 */
import { LeaseholdError } from '../errors.js'
import { type BuiltInFenceStore, FencedError } from './fence.js'
import { type AnyToken, checkedGrant, checkedRaise, fenceKeys, resourceOf } from './token.js'

/** The part of abstract-level that the store uses. Any sublevel with UTF-8 keys and values satisfies it. */
export interface LevelLike<Operation> {
  /** Reads a value. */
  get(key: string): Promise<string | undefined>
  /** Applies the operations atomically. */
  batch(operations: Operation[], options?: { sync?: boolean }): Promise<void>
}

interface Put {
  readonly type: 'put'
  readonly key: string
  readonly value: string
}
interface Del {
  readonly type: 'del'
  readonly key: string
}

/** A fence store that can also write data atomically with the check. Created by {@link levelFenceStore}. */
export interface LevelFenceStore<Operation> extends BuiltInFenceStore {
  /**
   * Checks the fencing token, then writes it and `operations` in one synced batch. A later holder's write cannot come
   * between the check and the batch. Nothing is written if the check fails.
   *
   * @throws {@link FencedError} if the token has been superseded, as in `Fence.check`.
   * @throws `INVALID_ARGUMENT` if the token is not a positive safe integer, or `slot` is not below `slots`.
   * @throws `INTERNAL` if the stored fencing token is corrupt.
   */
  write(resource: string, token: AnyToken, operations: readonly Operation[]): Promise<void>
}

/**
 * Creates a fence store in a Level sublevel. Create only one store per sublevel.
 *
 * @param level - A sublevel reserved for fencing tokens, one key per resource and slot. Operations passed to `write()` also
 * apply to it, unless they name another sublevel in their `sublevel` option.
 *
 * @example
 * ```ts
 * const store = levelFenceStore(db.sublevel<string, string>('fence', {}))
 * await createFence(store).check('disk/1', lease.token)
 * ```
 */
export function levelFenceStore<Operation = Put | Del>(level: LevelLike<Operation | Put>): LevelFenceStore<Operation> {
  const queues = new Map<string, Promise<unknown>>()
  /** Runs tasks for all keys of a resource one at a time, in order. */
  const enqueue = <T>(key: string, task: () => Promise<T>): Promise<T> => {
    const resource = resourceOf(key)
    const previous = queues.get(resource) ?? Promise.resolve()
    const result = previous.then(task, task)
    const settled = result.catch(() => {})
    queues.set(resource, settled)
    settled.then(() => {
      if (queues.get(resource) === settled) queues.delete(resource)
    })
    return result
  }
  const readHighest = async (resource: string): Promise<number> => {
    const text = await level.get(resource)
    if (text === undefined) return 0
    const highest = Number(text)
    if (Number.isSafeInteger(highest) && highest > 0) return highest
    // Fail closed if the stored fencing token is corrupt.
    const detail = `the fencing token of ${resource} cannot be read: ${JSON.stringify(text.slice(0, 64))}`
    throw new LeaseholdError('INTERNAL', detail, { executed: 'no' })
  }
  const put = (resource: string, token: number): Put => ({ type: 'put', key: resource, value: String(token) })
  return {
    raise: (resource, given) =>
      enqueue(resource, async () => {
        const token = checkedRaise(given)
        const highest = await readHighest(resource)
        if (token > highest) await level.batch([put(resource, token)], { sync: true })
        return Math.max(token, highest)
      }),
    storedToken: (resource) => enqueue(resource, () => readHighest(resource)),
    write: (resource, token, operations) =>
      enqueue(resource, async () => {
        const grant = checkedGrant(token)
        const { own, other, anySlot } = fenceKeys(resource, grant)
        const highest = Math.max(...(await Promise.all([own, other].map(readHighest))))
        if (grant.token < highest) throw new FencedError(resource, grant.token, highest)
        const puts = [put(own, grant.token)]
        if (anySlot !== null && grant.token > (await readHighest(anySlot))) puts.push(put(anySlot, grant.token))
        await level.batch([...operations, ...puts], { sync: true })
      }),
  }
}
