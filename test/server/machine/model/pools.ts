/**
 * Supplies pool results to the model, which does not implement pools. A separate real machine receives the same entries
 * and provides pool replies and events; the model still computes everything else, including fencing tokens.
 */
import type { Command, HistoryEvent, Message, Reply } from '@leasehold/protocol'
import { OK, OP, POOL_OPS, WORKER_OPS } from '@leasehold/protocol'
import { type ApplyResult, type Entry, Machine, type MachineLimits } from '@leasehold/server/machine'
import { tokenOf } from '../../../support/replies.js'

export type PoolCommand = Extract<Command, Message<keyof typeof POOL_OPS | keyof typeof WORKER_OPS>>

export class PoolOracle {
  readonly #machine: Machine
  readonly #pools = new Set<string>()
  /** The fencing token of each worker's latest join. */
  readonly #tokens = new Map<string, number>()
  #applied: ApplyResult | null = null

  constructor(limits: MachineLimits) {
    this.#machine = new Machine(limits)
  }

  apply(entry: Entry): void {
    this.#applied = this.#machine.apply(entry)
  }

  /** The consecutive pool events that start at this index of the entry's events. */
  eventsAt(index: number): readonly HistoryEvent[] {
    const rest = this.#applied!.events.slice(index)
    const end = rest.findIndex(({ cause }) => cause !== 'pool')
    return end === -1 ? rest : rest.slice(0, end)
  }

  /** The reply to the entry's command at this index, and the last fencing token issued after it. */
  reply(index: number, command: PoolCommand, token: number): { readonly reply: Reply; readonly token: number } {
    const reply = this.#applied!.replies[index]!
    if (reply.code !== OK) return { reply, token }
    if (command.op === OP.workerJoin) return { reply, token: Math.max(token, tokenOf(reply)) }
    if (command.op === OP.poolDelete) this.#pools.delete(command.name)
    if (command.op !== OP.poolSet || this.#pools.has(command.name)) return { reply, token }
    this.#pools.add(command.name)
    return { reply, token: token + 1 }
  }

  /** The push to the process that the entry's command at this index took over, if any. Call it for every command. */
  takeoverPushes(index: number, command: PoolCommand): ApplyResult['revoked'] {
    const { replies, revoked } = this.#applied!
    const reply = replies[index]!
    if (command.op !== OP.workerJoin || reply.code !== OK) return []
    const key = `${command.name} ${command.worker}`
    const previous = this.#tokens.get(key)
    this.#tokens.set(key, tokenOf(reply))
    return command.takeover && previous !== tokenOf(reply) ? revoked.filter(({ token }) => token === previous) : []
  }

  get hasTimers(): boolean {
    return this.#machine.hasTimers
  }
}

const POOL_NUMBERS = new Set<number>(Object.values({ ...POOL_OPS, ...WORKER_OPS }).map(({ number }) => number))
export const isForPool = (command: Command): command is PoolCommand => POOL_NUMBERS.has(command.op)
