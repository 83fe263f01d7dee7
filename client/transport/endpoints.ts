/**
 * Which member to go to next. Any member serves, so the order is of no meaning to one client; over all clients it spreads
 * them, since each begins elsewhere. Never comes back to an endpoint that failed lately while there is another one,
 * never follows a hint to an address that the caller did not name, and never follows one twice.
 */

import { jitter } from '../util/backoff.js'

/** An endpoint that failed is tried last for so long. */
export const FAILED_MS = 10_000

export interface Endpoint {
  /** An origin, without a path. */
  readonly url: string
  /** When it last failed, on the monotonic clock. */
  failedMs: number
  /** Another cluster answered there, when last asked. */
  wrongCluster: boolean
}

export class Endpoints {
  /** In the order in which this client goes round. */
  readonly #all: readonly Endpoint[]
  #at = -1
  #hinted: Endpoint | null = null

  /** `seed` decides the order: a function of the client's name and of chance. */
  constructor(urls: readonly string[], seed: number) {
    const shuffled = [...new Set(urls)].map((url, i) => ({ url, draw: jitter(seed, i, 0) }))
    shuffled.sort((a, b) => a.draw - b.draw)
    this.#all = shuffled.map(({ url }) => ({ url, failedMs: Number.NEGATIVE_INFINITY, wrongCluster: false }))
  }

  get count(): number {
    return this.#all.length
  }

  /** Whether another cluster answered wherever somebody did. */
  get allInWrongCluster(): boolean {
    return this.#all.every((endpoint) => endpoint.wrongCluster)
  }

  /** The one to dial now. `but`: not this one, where there is any other. */
  next(nowMs: number, except: Endpoint | null): Endpoint {
    const round = this.#all.map((_, i) => this.#all[(this.#at + 1 + i) % this.#all.length]!)
    const others = this.#all.length === 1 ? round : round.filter((one) => one !== except)
    const healthy = others.filter((one) => !one.wrongCluster && nowMs - one.failedMs >= FAILED_MS)
    const hinted = healthy.find((one) => one === this.#hinted)
    this.#hinted = null
    const chosen = hinted ?? healthy[0] ?? others.reduce((a, b) => (b.failedMs < a.failedMs ? b : a))
    this.#at = this.#all.indexOf(chosen)
    return chosen
  }

  /** The next one to go to is the first in this client's order. False where that is `current`, or has failed too lately. */
  preferFirst(nowMs: number, current: Endpoint): boolean {
    const first = this.#all[0]!
    if (first === current || first.wrongCluster || nowMs - first.failedMs < FAILED_MS) return false
    this.#hinted = first
    return true
  }

  /** Who leads, as a member told it: the next one to go to, should it come to that, where it is an endpoint of ours. */
  hint(url: string | null): void {
    const origin = originOf(url)
    this.#hinted = this.#all.find((endpoint) => endpoint.url === origin) ?? null
  }
}

export function originOf(url: string | null): string | null {
  return url !== null && URL.canParse(url) ? new URL(url).origin : null
}

/** A number from a name (FNV-1a), for seeds. */
export function seedOf(name: string): number {
  let h = 0x811c9dc5
  for (let i = 0; i < name.length; i++) h = Math.imul(h ^ name.charCodeAt(i), 0x01000193)
  return h | 0
}
