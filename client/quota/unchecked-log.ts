/** Logs when the middleware starts and stops answering a quota's requests without a decision, and how many it did. */
import type { RpcDeps } from '../rpc/call-options.js'

/** An episode lasts at least this long, so that a cluster that flaps cannot flood the log. */
const EPISODE_MS_MIN = 5_000
/** Undecided requests that are further apart belong to different episodes, even if none was decided in between. */
const GAP_MS_MAX = 60_000
const QUOTAS_MAX = 100

const TEXTS = {
  passed: { during: 'requests pass unchecked', count: 'unchecked requests' },
  rejected: { during: 'requests get 503', count: 'requests that got 503' },
} as const

type Outcome = keyof typeof TEXTS
type Deps = Pick<RpcDeps, 'clocks' | 'warn'>

interface Episode {
  readonly firstMs: number
  lastMs: number
  readonly requests: Map<Outcome, number>
  /** A request has been decided since `lastMs`, but too early to end the episode. */
  hasRecovered: boolean
}

export class UncheckedLog {
  readonly #deps: Deps
  readonly #episodes = new Map<string, Episode>()

  constructor(deps: Deps) {
    this.#deps = deps
  }

  passed(quota: string): void {
    this.#undecided(quota, 'passed')
  }

  rejected(quota: string): void {
    this.#undecided(quota, 'rejected')
  }

  admitted(quota: string): void {
    const episode = this.#episodes.get(quota)
    if (episode === undefined) return
    episode.hasRecovered = true
    if (this.#deps.clocks.monotonicMs() - episode.firstMs >= EPISODE_MS_MIN) this.#end(quota, episode)
  }

  #undecided(quota: string, outcome: Outcome): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    const last = this.#episodes.get(quota)
    if (last !== undefined && nowMs - last.lastMs >= (last.hasRecovered ? EPISODE_MS_MIN : GAP_MS_MAX))
      this.#end(quota, last)
    if (!this.#episodes.has(quota) && this.#episodes.size < QUOTAS_MAX)
      this.#episodes.set(quota, { firstMs: nowMs, lastMs: nowMs, requests: new Map(), hasRecovered: false })
    const episode = this.#episodes.get(quota)
    if (episode === undefined) return
    episode.lastMs = nowMs
    episode.hasRecovered = false
    const earlier = episode.requests.get(outcome) ?? 0
    episode.requests.set(outcome, earlier + 1)
    if (earlier === 0)
      this.#deps.warn(
        `the rate limit ${quota} got no decision; ${TEXTS[outcome].during} until the cluster decides again`,
      )
  }

  /** Requests show neither when the outage began nor when it ended, so only the period that the counts cover is given. */
  #end(quota: string, { firstMs, requests, hasRecovered }: Episode): void {
    this.#episodes.delete(quota)
    const counts = [...requests].map(([outcome, count]) => `${TEXTS[outcome].count}: ${count}`).join(', ')
    const seconds = Math.ceil((this.#deps.clocks.monotonicMs() - firstMs) / 1_000)
    const state = hasRecovered ? 'is checked again' : 'had an earlier outage'
    this.#deps.warn(`the rate limit ${quota} ${state}; ${counts} in the last ${seconds} s`)
  }
}
