/**
 * Checks the history of a kill test. A request with an unknown outcome may or may not have taken effect. An
 * acknowledged one must have taken effect, and must never be undone.
 */
import { type ChainedEvent, LIMITS } from '@leasehold/protocol'
import { ChainVerifier } from '@leasehold/server/cli'
import type { Asked, KillHistory, Look } from './history.js'

/** A lease's deadline on the client's clock. `sentMs` is when the attempt that got the reply was sent. */
export function localEndMs(sentMs: number, remainingMs: number): number {
  return sentMs + Math.floor(remainingMs * (1 - LIMITS.driftMin)) - 2
}

/** One grant, as seen by its holder. */
interface Held {
  readonly token: number
  readonly name: string
  readonly holder: string
  /** When the holder first learned of the grant. */
  sinceMs: number
  /** The local deadline that each successful acquire or renewal gave the holder. See `deadlineAt`. */
  readonly proofs: { readonly answeredMs: number; readonly endMs: number }[]
  /** When the holder first sent a release or transfer. It no longer relies on the lease after that. */
  quitMs: number
  /** When the server acknowledged the release or transfer. */
  endedMs: number
}

/** Returns one message per violation, prefixed with its kind. */
export function judge(history: KillHistory): string[] {
  const held = gather(history.asked)
  return [
    ...chain(history.events),
    ...growth(history),
    ...acknowledged(history),
    ...earlyEnds(history.asked, held),
    ...twoHolders(held),
    ...looks(history.looks, held),
  ]
}

function gather(asked: readonly Asked[]): Map<number, Held> {
  const held = new Map<number, Held>()
  for (const one of asked) {
    if (one.outcome?.kind !== 'granted' || one.answeredMs === null) continue
    const { token, remainingMs } = one.outcome
    let grant = held.get(token)
    if (grant === undefined) {
      const never = Number.POSITIVE_INFINITY
      grant = { token, name: one.name, holder: one.holder, sinceMs: never, proofs: [], quitMs: never, endedMs: never }
      held.set(token, grant)
    }
    grant.sinceMs = Math.min(grant.sinceMs, one.answeredMs)
    grant.proofs.push({ answeredMs: one.answeredMs, endMs: localEndMs(one.sentMs, remainingMs) })
  }
  for (const one of asked) {
    const grant = one.token === null ? undefined : held.get(one.token)
    if (grant === undefined || (one.op !== 'release' && one.op !== 'transfer')) continue
    grant.quitMs = Math.min(grant.quitMs, one.firstSentMs)
    if (one.outcome?.kind === 'ended') grant.endedMs = Math.min(grant.endedMs, one.answeredMs ?? grant.endedMs)
  }
  return held
}

/** Until when the holder relies on its grant, given the replies that it had received by `ms`. */
function believedAt(grant: Held, ms: number): number {
  let endMs = Number.NEGATIVE_INFINITY
  for (const proof of grant.proofs) if (proof.answeredMs <= ms) endMs = Math.max(endMs, proof.endMs)
  return Math.min(endMs, grant.quitMs)
}

function chain(events: readonly ChainedEvent[]): string[] {
  const check = new ChainVerifier()
  for (const event of events) {
    if (!check.add({ ...event, at: new Date(event.wallMs).toISOString() })) break
  }
  if (check.broken !== null) return [`chain: event ${check.broken.seq}: ${check.broken.why}`]
  if (events.length > 0 && events[0]!.seq !== 1) return [`chain: the history begins at event ${events[0]!.seq}`]
  return []
}

/** Checks that fencing tokens increase, both in the event history and across non-overlapping acquires. */
function growth({ asked, events }: KillHistory): string[] {
  const found: string[] = []
  const owners = new Map<number, string>()
  let highest = 0
  for (const { type, cause, token, name, holder, seq } of events) {
    const born = type === 'offered' || (type === 'granted' && cause !== 'claim')
    if (born && token <= highest) found.push(`token order: event ${seq} gives token ${token} after ${highest}`)
    if (born) highest = Math.max(highest, token)
    const owner = `${name} ${holder}`
    const before = owners.get(token) ?? owner
    if (before !== owner) found.push(`token order: token ${token} belongs to both ${before} and ${owner}`)
    owners.set(token, before)
  }
  const told = asked.flatMap((one) => {
    const { outcome, answeredMs, firstSentMs, op } = one
    if (op !== 'acquire' || answeredMs === null) return []
    if (outcome?.kind !== 'granted' && outcome?.kind !== 'offered') return []
    return [{ token: outcome.token, answeredMs, firstSentMs }]
  })
  const byAnswer = [...told].sort((a, b) => a.answeredMs - b.answeredMs)
  const bySending = [...told].sort((a, b) => a.firstSentMs - b.firstSentMs)
  let at = 0
  let answered = 0
  for (const one of bySending) {
    while (at < byAnswer.length && byAnswer[at]!.answeredMs < one.firstSentMs)
      answered = Math.max(answered, byAnswer[at++]!.token)
    if (one.token <= answered) found.push(`token order: token ${one.token} was requested after ${answered} was returned`)
  }
  return found
}

/** Checks that every acknowledged write is in the event history, and that no later event undoes it. */
function acknowledged({ asked, events }: KillHistory): string[] {
  const found: string[] = []
  const byToken = new Map<number, ChainedEvent[]>()
  for (const event of events) byToken.set(event.token, [...(byToken.get(event.token) ?? []), event])
  for (const { op, name, holder, token, to, outcome } of asked) {
    if (outcome === null) continue
    if (outcome.kind === 'granted' || outcome.kind === 'offered') {
      const type = outcome.kind
      const own = byToken.get(outcome.token) ?? []
      if (!own.some((event) => event.type === type && event.name === name && event.holder === holder))
        found.push(`missing: ${name} was ${type} to ${holder} under ${outcome.token}, but the history has no such event`)
    }
    if (outcome.kind !== 'ended' || token === null) continue
    const wanted = op === 'release' ? 'released' : 'transferred'
    const last = byToken.get(token)?.at(-1)
    if (last?.type !== wanted || last.name !== name)
      found.push(`missing: ${name} under ${token} was ${wanted}, but its last event is ${last?.type}`)
    if (op !== 'transfer' || last === undefined) continue
    const next = events.find((event) => event.seq > last.seq && event.name === name)
    if (next?.type !== 'offered' || next.holder !== to)
      found.push(`missing: ${name} under ${token} was transferred, and not offered to ${to}`)
  }
  return found
}

/** Finds leases that the server reported as lost before the holder's local deadline, unless the holder ended them. */
function earlyEnds(asked: readonly Asked[], held: ReadonlyMap<number, Held>): string[] {
  const found: string[] = []
  for (const { op, name, token, outcome, answeredMs, sentMs } of asked) {
    if (outcome?.kind !== 'lost' || answeredMs === null || token === null) continue
    const grant = held.get(token)
    if (grant === undefined || op === 'acquire') continue
    const endMs = believedAt({ ...grant, quitMs: op === 'renew' ? grant.quitMs : Number.POSITIVE_INFINITY }, sentMs)
    const asAsked = outcome.reason === 'released' || outcome.reason === 'transferred'
    if (!asAsked && answeredMs < endMs)
      found.push(`early: ${name} under ${token} was ${outcome.reason} ${Math.round(endMs - answeredMs)} ms too early`)
  }
  return found
}

/** Finds two clients that rely on the same lease at the same time. */
function twoHolders(held: ReadonlyMap<number, Held>): string[] {
  const found: string[] = []
  const byName = new Map<string, Held[]>()
  for (const grant of held.values()) byName.set(grant.name, [...(byName.get(grant.name) ?? []), grant])
  for (const [name, grants] of byName) {
    grants.sort((a, b) => a.token - b.token)
    for (let i = 1; i < grants.length; i++) {
      const [before, next] = [grants[i - 1]!, grants[i]!]
      const overlapMs = believedAt(before, next.sinceMs) - next.sinceMs
      if (overlapMs > 0)
        found.push(`two holders: ${name} under ${before.token} and ${next.token} for ${Math.round(overlapMs)} ms`)
    }
  }
  return found
}

/** Checks that reads see a lease that its holder relies on, and never one that was released or transferred. */
function looks(all: readonly Look[], held: ReadonlyMap<number, Held>): string[] {
  const found: string[] = []
  const byName = new Map<string, Held[]>()
  for (const grant of held.values()) byName.set(grant.name, [...(byName.get(grant.name) ?? []), grant])
  for (const { name, token, sentMs, answeredMs } of all) {
    for (const grant of byName.get(name) ?? []) {
      const counted = grant.sinceMs < sentMs && answeredMs < believedAt(grant, sentMs)
      if (counted && token !== grant.token)
        found.push(`missing: ${name} is under ${token}, while ${grant.holder} relies on ${grant.token}`)
      if (token === grant.token && grant.endedMs < sentMs)
        found.push(`undone: ${name} is under ${token}, which was ended`)
    }
  }
  return found
}
