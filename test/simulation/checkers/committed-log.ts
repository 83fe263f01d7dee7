/**
 * The authoritative committed log of a simulation, recorded from the first member to apply each entry. Every later
 * application of that index, by any member or incarnation, must have the same entry and result, and the reference model
 * must agree. Replies must come from this log, in an order consistent with real time.
 */
import type { ClientCommand, Reply } from '@leasehold/protocol'
import type { ApplyResult, Entry, MachineLimits } from '@leasehold/server/machine'
import { Machine } from '@leasehold/server/machine'
import { Model, withoutDetail } from '../../machine/model/model.js'
import type { Scheduler } from '../env/scheduler.js'
import type { Trace } from '../env/trace.js'
import { canonical } from './canonical.js'
import { digestOf } from './digest.js'
import type { Claims } from './invariant.js'
import type { Holders } from './mutual-exclusion.js'

/** Entries between state comparisons. Computing a digest costs more than applying an entry. */
const DIGEST_EVERY = 64

/** The log position that produced a reply. */
export interface Place {
  readonly index: number
  /** Null for the final reply to a queued acquire. */
  readonly command: ClientCommand | null
}

interface Line {
  readonly entry: Entry
  readonly print: string
  readonly outcome: string
  digest: string | null
}

/** Called when an entry is applied for the first time, by the member named `by`. */
export type Committed = (entry: Entry, by: string) => void

export class Ledger {
  /** Highest index for which any member has sent a reply. */
  ackedIndex = 0
  /** Commands that were executed, retries and replays included. */
  executed = 0
  readonly model: Model
  readonly #claims: Claims
  readonly #scheduler: Scheduler
  readonly #trace: Trace
  readonly #holders: Holders
  readonly #committed: Committed
  readonly #lines: Line[] = []
  readonly #places = new WeakMap<readonly unknown[], Place>()
  /** Per command: attempts sent minus attempts executed. */
  readonly #owed = new Map<string, number>()

  constructor(
    parts: { claims: Claims; scheduler: Scheduler; trace: Trace; holders: Holders; limits: MachineLimits },
    committed: Committed,
  ) {
    this.#claims = parts.claims
    this.#scheduler = parts.scheduler
    this.#trace = parts.trace
    this.#holders = parts.holders
    this.#committed = committed
    this.model = new Model(parts.limits)
  }

  get last(): number {
    return this.#lines.length
  }
  line(index: number): Line | undefined {
    return this.#lines[index - 1]
  }

  /** Records that a client sent an attempt. */
  sent(command: ClientCommand): void {
    const key = canonical(command)
    this.#owed.set(key, (this.#owed.get(key) ?? 0) + 1)
  }

  /** Checks an entry that a member applied. Returns the result with replies that can be traced back by identity. */
  applied(by: string, entry: Entry, applied: ApplyResult, machine: Machine): ApplyResult {
    const { index } = entry
    const print = printOf(entry)
    const outcome = outcomeOf(applied)
    if (index === this.last + 1) this.#first(by, entry, print, applied, outcome)
    const line = this.line(index)
    if (line === undefined)
      this.#claims.broken(`${by} applies entry ${index}, but the committed log ends at ${this.last}`)
    else {
      this.#claims.hold(
        line.print === print,
        () => `${by} applies a different entry ${index}:\n  ${print}\n  ${line.print}`,
      )
      this.#claims.hold(line.outcome === outcome, () => `${by} has a different result for ${index}:\n  ${outcome}\n  ${line.outcome}`)
      if (index % DIGEST_EVERY === 0) this.#compare(by, line, machine)
    }
    return this.#traceable(entry, applied)
  }

  #first(by: string, entry: Entry, print: string, applied: ApplyResult, outcome: string): void {
    this.#lines.push({ entry, print, outcome, digest: null })
    this.#trace.note(this.#scheduler.nowMs, 'commit', by, entry.term, entry.index, entry.timeMs, entry.commands.length)
    this.#committed(entry, by)
    const wanted = outcomeOf({ ...this.model.apply(entry), drawn: applied.drawn, moreDue: applied.moreDue })
    this.#claims.hold(
      wanted === outcome,
      () => `entry ${entry.index} differs from the reference model:\n  ${outcome}\n  ${wanted}`,
    )
    for (const event of applied.events) this.#holders.event(event)
    for (const command of applied.executed ? entry.commands : []) {
      if (!('principal' in command)) continue
      this.executed++
      const key = canonical(command)
      const owed = this.#owed.get(key) ?? 0
      this.#claims.hold(owed > 0, () => `executed more often than it was sent: ${key} in entry ${entry.index}`)
      this.#owed.set(key, owed - 1)
    }
  }

  #compare(by: string, line: Line, machine: Machine): void {
    const digest = digestOf(machine.tables)
    line.digest ??= digest
    this.#claims.hold(line.digest === digest, () => `${by} has a different state after entry ${line.entry.index}`)
  }

  #traceable(entry: Entry, applied: ApplyResult): ApplyResult {
    const replies = applied.replies.map(({ code, fields }, at): Reply => {
      const command = entry.commands[at]!
      return { code, fields: this.#placed(fields, entry.index, 'principal' in command ? command : null) }
    })
    const settled = applied.settled.map(({ waiter, reply }) => ({
      waiter,
      reply: { code: reply.code, fields: this.#placed(reply.fields, entry.index, null) },
    }))
    return { ...applied, replies, settled }
  }

  #placed(fields: readonly unknown[], index: number, command: ClientCommand | null): readonly unknown[] {
    const own = [...fields]
    this.#places.set(own, { index, command })
    return own
  }

  /** Checks a reply that a member is sending. Returns null if it did not come from a log entry. */
  answered(
    by: string,
    fields: readonly unknown[],
    sent: { readonly ackedIndex: number; command: ClientCommand },
  ): Place | null {
    const place = this.#places.get(fields) ?? null
    if (place === null) return null
    const { index, command } = place
    this.#claims.hold(index <= this.last, () => `${by} replies from entry ${index}, which is not committed`)
    this.#claims.hold(
      index > sent.ackedIndex,
      () => `${by} replies from entry ${index} to a request sent after entry ${sent.ackedIndex} was acknowledged`,
    )
    if (command !== null) {
      const [found, wanted] = [canonical(command), canonical(sent.command)]
      this.#claims.hold(found === wanted, () => `${by} sends the reply for ${found} to the sender of ${wanted}`)
    }
    if (index > this.ackedIndex) this.ackedIndex = index
    return place
  }
}

const printOf = (entry: Entry): string =>
  canonical([entry.term, entry.index, entry.timeMs, entry.wallMs, entry.member, entry.run, entry.batch, entry.commands])

const bare = ({ code, fields }: Reply): readonly unknown[] => {
  const reply = withoutDetail({ code, fields })
  return [reply.code, reply.fields]
}

const outcomeOf = ({ executed, replies, settled, revoked, events, moreDue }: ApplyResult): string =>
  JSON.stringify([
    executed,
    replies.map(bare),
    settled.map(({ waiter, reply }) => [waiter, bare(reply)]),
    revoked.map(({ principal, name, token, reason }) => [principal, name, token, reason]),
    events,
    moreDue,
  ])

/** A state machine that reports every entry it applies to the `CommittedLog`. */
export class WatchedMachine extends Machine {
  readonly #by: string
  readonly #ledger: Ledger
  readonly #alive: (machine: WatchedMachine) => boolean

  /** `alive` is called with this machine for every entry, and returns whether its process is still running. */
  constructor(by: string, ledger: Ledger, limits: Partial<MachineLimits>, alive: (machine: WatchedMachine) => boolean) {
    super(limits)
    this.#by = by
    this.#ledger = ledger
    this.#alive = alive
  }

  override apply(entry: Entry): ApplyResult {
    const applied = super.apply(entry)
    return this.#alive(this) ? this.#ledger.applied(this.#by, entry, applied, this) : applied
  }
}
