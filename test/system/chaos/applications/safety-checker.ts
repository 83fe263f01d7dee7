/** Checks what the applications saw of their leases. These rules hold under every fault, at any speed. */
import type { ChainedEvent } from '@leasehold/protocol'
import { slotViolation } from '../../linearizability/slot-rule.js'
import { GROUP } from './balance.js'
import { entriesOf, type Journal } from './journal.js'
import { collectWork, describeWork, type Work } from './work.js'

export type GrantEvent = Pick<ChainedEvent, 'type' | 'name' | 'holder'> & { readonly token: number }

/** Returns one message per violation. `events` is the cluster's complete history. */
export function checkSafety(journals: readonly Journal[], events: readonly GrantEvent[]): string[] {
  const all = collectWork(journals)
  // A process can stall while it checks, so that the promise has run out when the check returns.
  const relying = all.filter(({ fromMs, toMs }) => fromMs < toMs)
  return [
    ...checkHolders(relying),
    ...checkCounts(relying),
    ...checkFencing(relying),
    ...checkTokenOrder(all),
    ...checkHandovers(journals, all),
    ...checkRecorded(all, events),
  ]
}

/** No more work relies on a lease at once than its `slots` allow, and each in its own slot. */
function* checkHolders(all: readonly Work[]): Generator<string> {
  const running = new Map<string, Work[]>()
  for (const work of all) {
    const holders = [...(running.get(work.name) ?? []).filter(({ toMs }) => toMs > work.fromMs), work]
    running.set(work.name, holders)
    const violation = slotViolation(holders)
    if (violation !== null) yield `holders: at ${work.fromMs}, ${violation}: ${holders.map(describeWork).join(' and ')}`
  }
}

/** All rounds of the partition group that run at once have the same count. */
function* checkCounts(all: readonly Work[]): Generator<string> {
  let running: Work[] = []
  for (const work of all.filter(({ name }) => name === GROUP)) {
    running = [...running.filter(({ toMs }) => toMs > work.fromMs), work]
    const other = running.find(({ slots }) => slots !== work.slots)
    if (other !== undefined)
      yield `two counts: at ${work.fromMs}, ${describeWork(work)} has ${work.slots}, and ${describeWork(other)} has ${other.slots}`
  }
}

/** A fence never rejects a valid holder: no earlier work in its slot, or exclusive work, had a higher token. */
function* checkFencing(all: readonly Work[]): Generator<string> {
  const latest = new Map<string, Map<number, Work>>()
  for (const work of all) {
    const bySlot = latest.get(work.name) ?? new Map<number, Work>()
    for (const earlier of bySlot.values()) {
      const excludes = earlier.slot === work.slot || earlier.slots === 1 || work.slots === 1
      if (excludes && earlier.token > work.token)
        yield `fencing: ${describeWork(work)} follows ${describeWork(earlier)}`
    }
    latest.set(work.name, bySlot.set(work.slot, work))
  }
}

/** Across all names, an acquire gets a higher token than any that was in use before it was called. */
function* checkTokenOrder(all: readonly Work[]): Generator<string> {
  let [at, highest] = [0, 0]
  for (const work of all.toSorted((a, b) => a.calledMs - b.calledMs)) {
    for (; at < all.length && all[at]!.fromMs < work.calledMs; at++) highest = Math.max(highest, all[at]!.token)
    if (work.token <= highest)
      yield `token order: ${describeWork(work)} was requested after token ${highest} was in use`
  }
}

/** Once a handover has reported that all work had stopped, none runs under that grant. */
function* checkHandovers(journals: readonly Journal[], all: readonly Work[]): Generator<string> {
  const drained = journals.flatMap((journal) => entriesOf(journal, 'drained'))
  // The earliest report for each token counts.
  const drainedMs = new Map(drained.toReversed().map(({ token, atMs }) => [token, atMs]))
  for (const work of all) {
    const atMs = drainedMs.get(work.token)
    if (atMs !== undefined && (work.endedMs === null || work.endedMs > atMs))
      yield `handover: at ${atMs}, it reported that all work had stopped, but ${describeWork(work)} had not`
  }
}

/** Every grant that an application used is in the history, under its name. */
function* checkRecorded(all: readonly Work[], events: readonly GrantEvent[]): Generator<string> {
  const grants = new Map(events.filter(({ type }) => type === 'granted').map((event) => [event.token, event]))
  for (const work of all) {
    const event = grants.get(work.token)
    if (event?.name !== work.name || event.holder !== work.journal.application)
      yield `missing: the history has no grant for ${describeWork(work)}`
  }
}
