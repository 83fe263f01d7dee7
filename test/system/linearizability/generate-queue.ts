/** Generators for lease histories with queueing, transfers, revocation and lock-delay. */
import type { ModelRequest, Random, ReferenceObject } from './generate.js'
import type { Value } from './model.js'

const CLAIM_MS = 4
const HOLDERS = ['a', 'b']

interface LeaseInput {
  readonly token?: number
  readonly ttlMs?: number
  readonly lockDelayMs?: number
  readonly holder?: string
  readonly to?: string
  readonly ticket?: string
}

/** A reference implementation of a lease with a queue. A waiter that is skipped leaves the queue. */
export class QueuedLease {
  #token = 0
  #counter = 0
  #endMs = 0
  #claimed = false
  #delayMs = 0
  /** When the lock-delay ends. */
  #delayEndMs = 0
  #offeredTo: string | null = null
  #queue: LeaseInput[] = []

  readonly apply: ReferenceObject = (f, input, nowMs) => {
    const args = (input ?? {}) as LeaseInput
    if (this.#token !== 0 && this.#endMs <= nowMs) this.#endUncleanly(this.#endMs)
    if (f === 'get') return this.#token || null
    if (f === 'acquire') return this.#acquire(args, nowMs)
    if (f === 'await') return this.#await(args.ticket!, nowMs)
    if (f === 'revoke') return this.#revoke(nowMs)
    if (args.token !== this.#token) return false
    if (f === 'transfer') return this.#transfer(args.to!, nowMs)
    if (f === 'release') this.#token = 0
    else {
      this.#endMs = Math.max(this.#endMs, nowMs + args.ttlMs!)
      this.#claimed = true
      this.#offeredTo = null
    }
    return true
  }

  #isFree(nowMs: number): boolean {
    return this.#token === 0 && this.#delayEndMs <= nowMs
  }
  #endUncleanly(endMs: number): void {
    this.#token = 0
    if (this.#claimed) this.#delayEndMs = endMs + this.#delayMs
  }
  #grant(to: LeaseInput, lastsMs: number, nowMs: number): number {
    this.#token = ++this.#counter
    this.#endMs = nowMs + lastsMs
    this.#claimed = lastsMs === to.ttlMs
    this.#delayMs = to.lockDelayMs ?? 0
    this.#offeredTo = null
    return this.#token
  }

  #acquire(args: LeaseInput, nowMs: number): Value {
    if (this.#isFree(nowMs)) {
      this.#queue = []
      return this.#grant(args, args.ttlMs!, nowMs)
    }
    if (args.ticket === undefined) return null
    this.#queue.push(args)
    return 'queued'
  }

  #await(ticket: string, nowMs: number): Value | undefined {
    const place = this.#queue.findIndex((queued) => queued.ticket === ticket)
    const waiter = this.#queue[place]
    if (waiter !== undefined && this.#token !== 0 && this.#offeredTo === waiter.holder) {
      this.#queue.splice(place, 1)
      this.#offeredTo = null
      this.#delayMs = waiter.lockDelayMs ?? 0
      return { token: this.#token, claimWithinMs: CLAIM_MS }
    }
    if (waiter !== undefined && this.#isFree(nowMs)) {
      this.#queue.splice(0, place + 1)
      return { token: this.#grant(waiter, CLAIM_MS, nowMs), claimWithinMs: CLAIM_MS }
    }
    if (waiter !== undefined || this.#isFree(nowMs)) return undefined
    return null
  }

  #revoke(nowMs: number): Value {
    const token = this.#token || null
    if (token !== null) this.#endUncleanly(nowMs)
    return token
  }

  #transfer(to: string, nowMs: number): Value | undefined {
    const waiter = this.#queue.find((queued) => queued.holder === to)
    if (this.#token === 0) return false
    if (waiter === undefined) return undefined
    this.#grant(waiter, CLAIM_MS, nowMs)
    this.#claimed = false
    this.#delayMs = 0
    this.#offeredTo = to
    return true
  }
}

const pick = <T>(random: Random, items: readonly T[]): T => items[Math.floor(random() * items.length)]!

/** Returns a request generator for one history. It numbers the tickets. */
export function queueRequestGenerator(): (random: Random) => ModelRequest {
  let tickets = 0
  return (random) => {
    const f = pick(random, ['acquire', 'acquire', 'await', 'await', 'renew', 'release', 'transfer', 'revoke', 'get'])
    const token = 1 + Math.floor(random() * 6)
    const ttlMs = pick(random, [5, 20, 200])
    if (f === 'get' || f === 'revoke') return { f, input: null }
    if (f === 'await') return { f, input: { ticket: `t${Math.floor(random() * (tickets + 1))}` } }
    if (f === 'transfer') return { f, input: { token, to: pick(random, HOLDERS) } }
    if (f === 'release') return { f, input: { token } }
    if (f === 'renew') return { f, input: { token, ttlMs } }
    const args = { ttlMs, holder: pick(random, HOLDERS), ...(random() < 0.3 ? { lockDelayMs: 10 } : {}) }
    const waits = random() < 0.6
    return { f, input: waits ? { ...args, waitMs: 1_000, ticket: `t${tickets++}` } : args }
  }
}

/** A random, well-formed result for operation `f`. */
export function randomQueueResult(f: string, random: Random): Value {
  if (f === 'renew' || f === 'release' || f === 'transfer') return random() < 0.5
  const token = pick(random, [null, 1, 2, 3, 4, 5])
  if (f !== 'await' || token === null || random() < 0.3) return token
  return { token, claimWithinMs: CLAIM_MS }
}
