/**
 * Supplies pool results to the model, which does not implement pools. A separate real machine receives the same entries
 * and provides pool replies and events; the model still computes everything else, including fencing tokens.
 */
import { type HistoryEvent, isPoolCommand, OK, OP, type PoolCommand, type Reply } from '@leasehold/protocol'
import { type ApplyResult, type Entry, Machine, type MachineLimits } from '@leasehold/server/machine'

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
    if (command.op === OP.workerJoin) return { reply, token: Math.max(token, Number(reply.fields[0])) }
    if (command.op === OP.poolDelete) this.#pools.delete(command.name)
    if (command.op !== OP.poolSet || this.#pools.has(command.name)) return { reply, token }
    this.#pools.add(command.name)
    return { reply, token: token + 1 }
  }

  /** The push to the process that the entry's command at this index took over, if any. Call it for every command. */
  takeoverPushes(index: number, command: PoolCommand): ApplyResult['revoked'] {
    const { replies, revoked } = this.#applied!
    const { code, fields } = replies[index]!
    if (command.op !== OP.workerJoin || code !== OK) return []
    const key = `${command.name} ${command.worker}`
    const previous = this.#tokens.get(key)
    this.#tokens.set(key, Number(fields[0]))
    return command.takeover && previous !== fields[0] ? revoked.filter(({ token }) => token === previous) : []
  }

  get hasTimers(): boolean {
    return this.#machine.hasTimers
  }
}

export const isForPool = (command: { readonly op: number }): command is PoolCommand => isPoolCommand(command.op)
