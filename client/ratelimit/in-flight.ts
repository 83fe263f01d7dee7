/**
 * Admits requests for a limiter with `count`, and distinguishes tokens that are spent from tokens that requests in
 * flight hold and may refund. A key's bucket cannot show the difference, so each such request also charges a marker: a
 * second bucket in the same quota, which every process can read.
 *
 * Invariants:
 * - Only a take from the key admits a request. A lost or stale mark changes a wait, never the limit.
 * - A request is marked before its take and unmarked after its refund, so an empty key without a mark is used up.
 * - A request marks only if it expects tokens, so rejected requests cannot keep each other waiting.
 */
import { LIMITS } from '@leasehold/protocol'
import type { QuotaInternals } from '../quota/internals.js'
import type { Admission, WaitingAdmitOptions } from '../quota/types.js'
import { parseWaitMs } from '../rpc/call-options.js'
import { rateLimitKey } from './key-and-cost.js'

/** How long a request waits for a decision if `wait` is not set. */
export const DEFAULT_WAIT_MS = 250
/** The retry time while tokens may be refunded. A key that refills as fast needs no marker. */
const RETRY_MS = 1_000
const POLL_MS = 25
const READ_MS_MAX = 5_000
/** A key has a new marker in each period, and only the last two are read, so the marks of a crashed process expire. */
const PERIOD_MS = 60_000
/** Marks are backdated by this much, for readers whose clocks are behind. */
const SKEW_MS = 10_000

/** A key's state, shared by the requests of this process that were waiting to read it. */
interface Reading {
  /** The tokens that none of those requests has claimed. If the key has too few, one request may claim the next. */
  free: number
  /** The tokens that the key had. */
  readonly remaining: number
  /** 0 if the key had enough. */
  readonly retryAfterMs: number
  readonly marked: boolean
  /** The tokens of one mark: enough that the marker does not refill while it is read. */
  readonly markTokens: number
}

/** Call `unmark` once, when the request has ended and any refund has been sent. */
export type MarkedAdmission = Admission & { readonly unmark?: () => void }

type Charge = Readonly<{ key: string; cost: number }>

/** The reads in flight, by quota handle. */
const reads = new WeakMap<QuotaInternals, Map<string, Promise<Reading | null>>>()

const markerOf = (key: string, wallMs: number) => rateLimitKey(['(in flight)', Math.floor(wallMs / PERIOD_MS), key])

/** Returns null if the key needs no marker or cannot be read. The take then decides alone, and reports any error. */
async function read(quota: QuotaInternals, { key, cost }: Charge, plan: string | undefined, timeoutMs: number) {
  const wallMs = quota.clocks.wallMs()
  // Sent together, so that no request starts or ends between them.
  const [own, current, previous] = await Promise.all([
    quota.peek(key, cost, plan, timeoutMs),
    quota.peek(markerOf(key, wallMs), 1, undefined, timeoutMs),
    quota.peek(markerOf(key, wallMs - PERIOD_MS), 1, undefined, timeoutMs),
  ]).catch(() => [])
  if (!own?.windowMs || !current?.windowMs || (own.windowMs / own.limit) * cost <= RETRY_MS) return null
  if (own.admitted ? own.how !== 'key' || own.shadow : own.reason) return null
  return {
    free: Math.max(cost, own.remaining),
    remaining: own.remaining,
    retryAfterMs: own.admitted ? 0 : own.retryAfterMs,
    marked: current.resetMs + previous!.resetMs > 0,
    markTokens: Math.min(LIMITS.quotaTokensMax, Math.ceil((2 * PERIOD_MS * current.limit) / current.windowMs)),
  }
}

/** Returns the function that removes the mark. */
function mark(quota: QuotaInternals, key: string, { markTokens }: Reading): () => void {
  const marker = markerOf(key, quota.clocks.wallMs() - SKEW_MS)
  const adjust = (tokens: number) => quota.adjust(marker, tokens).catch(() => {})
  const marked = adjust(markTokens)
  return () => void marked.then(() => adjust(-markTokens))
}

/** Calls `admit`, and waits up to `options.wait` for refunds while requests in flight hold the key's tokens. */
export async function admitInFlight(
  quota: QuotaInternals,
  charge: Charge,
  options: WaitingAdmitOptions,
  admit: (options: WaitingAdmitOptions) => Promise<Admission>,
): Promise<MarkedAdmission> {
  const { clocks } = quota
  const { key, cost } = charge
  const { plan, wait, signal } = options
  const waitMs = wait === undefined ? 0 : parseWaitMs(wait, 'wait')
  const deadlineMs = clocks.monotonicMs() + waitMs
  const timeoutMs = Math.min(READ_MS_MAX, Math.max(waitMs, DEFAULT_WAIT_MS))
  const pending = reads.get(quota) ?? new Map<string, Promise<Reading | null>>()
  reads.set(quota, pending)
  const id = JSON.stringify([key, cost, plan, timeoutMs])

  for (let first = true; ; first = false) {
    if (!pending.has(id)) {
      const due = first ? Promise.resolve() : new Promise<void>((resolve) => clocks.after(POLL_MS, resolve).hold(true))
      const next = due.then(() => read(quota, charge, plan, timeoutMs)).finally(() => pending.delete(id))
      pending.set(id, next)
    }
    const reading = await pending.get(id)
    const leftMs = Math.max(0, Math.ceil(deadlineMs - clocks.monotonicMs()))
    // The last take still needs time for its decision.
    const rest =
      wait === undefined ? options : { ...options, wait: Math.max(leftMs, Math.min(waitMs, DEFAULT_WAIT_MS)) }
    if (!reading || signal?.aborted) return admit(rest)

    const { free, remaining, retryAfterMs, marked } = reading
    const expects = retryAfterMs <= leftMs && free >= cost
    const contended = retryAfterMs <= leftMs || marked
    if (contended && !expects && leftMs > 0) continue
    reading.free -= cost
    const unmark = expects ? mark(quota, key, reading) : undefined
    const admission = await admit(rest).catch((error) => {
      unmark?.()
      throw error
    })
    if (admission.admitted) {
      // Callers, and limiters stacked on this one, would wait for `nextMs` although a refund may come first.
      const soon = admission.remaining === 0 && (marked || remaining > cost) && { nextMs: RETRY_MS }
      return { ...admission, ...soon, unmark: unmark ?? mark(quota, key, reading) }
    }
    unmark?.()
    if (!contended || admission.reason !== undefined) return admission
    // A follower may have cached the rejection before a refund through another member. Any adjustment clears that.
    if (expects) quota.adjust(key, 0).catch(() => {})
    if (clocks.monotonicMs() >= deadlineMs)
      return { ...admission, retryAfterMs: Math.min(admission.retryAfterMs, RETRY_MS) }
  }
}
