/**
 * What members want in advance must never stand in the way of a request that waits: shared fairly, each would have a part, and who needs five of
 * the last five goes away without any. So a leader cuts such claims to what is left beside all who wait, before they are in the log. It goes by the
 * state that is applied here and by what it has ordered since: a guess that may be too low, and never grants anything.
 */
import { type Claim, type Draw, IN_ADVANCE, type QuotaView, type Want } from '@leasehold/protocol'
import type { Drawn } from '../../machine/index.js'

export class PrefetchLimiter {
  readonly #view: (quota: string) => QuotaView | null
  /** Ordered, and not applied here yet: of each member the last one. */
  readonly #ordered = new Map<string, Draw>()

  constructor(view: (quota: string) => QuotaView | null) {
    this.#view = view
  }

  clear(): void {
    this.#ordered.clear()
  }

  applied({ member, seq }: Pick<Drawn, 'member' | 'seq'>): void {
    const ordered = this.#ordered.get(member)
    if (ordered !== undefined && ordered.seq <= seq) this.#ordered.delete(member)
  }

  /** These are ordered now, with no more in advance than the others leave. */
  behind(draws: readonly Draw[]): readonly Draw[] {
    const cut = draws.some(({ wants }) => wants.some(({ claims }) => claims.some(isAdvance))) ? this.#cut(draws) : draws
    for (const draw of cut) this.#ordered.set(draw.member, draw)
    return cut
  }

  #cut(draws: readonly Draw[]): readonly Draw[] {
    const left = new Map<string, number>()
    for (const { member, wants } of this.#ordered.values())
      if (!draws.some((draw) => draw.member === member)) for (const want of wants) this.#take(left, want, () => true)
    for (const { wants } of draws) for (const want of wants) this.#take(left, want, (claim) => !isAdvance(claim))
    return draws.map((draw) => ({
      ...draw,
      wants: draw.wants.map(({ quota, claims }) => ({
        quota,
        claims: claims.map((claim): Claim => {
          if (!isAdvance(claim)) return claim
          const tokens = Math.min(claim[0], Math.max(0, this.#least(left, quota)))
          this.#spend(left, quota, tokens)
          return [tokens, claim[1], IN_ADVANCE]
        }),
      })),
    }))
  }

  #take(left: Map<string, number>, { quota, claims }: Want, counts: (claim: Claim) => boolean): void {
    let tokens = 0
    for (const claim of claims) if (counts(claim)) tokens += claim[0]
    if (tokens > 0) this.#spend(left, quota, tokens)
  }

  /** Out of the quota and all above it. */
  #spend(left: Map<string, number>, quota: string, tokens: number): void {
    for (const { name, available } of this.#chain(quota)) left.set(name, (left.get(name) ?? available) - tokens)
  }

  #least(left: ReadonlyMap<string, number>, quota: string): number {
    let least = Number.MAX_SAFE_INTEGER
    for (const { name, available } of this.#chain(quota)) least = Math.min(least, left.get(name) ?? available)
    return least
  }

  *#chain(quota: string): Generator<QuotaView, void> {
    for (let view = this.#view(quota); view !== null; ) {
      yield view
      view = view.spec.parent === null ? null : this.#view(view.spec.parent)
    }
  }
}

const isAdvance = ([, , least]: Claim): boolean => least === IN_ADVANCE
