/** Logs when the middleware starts and stops passing a quota's requests without a decision, and how many it passed. */
import type { RpcDeps } from '../rpc/call-options.js'

/** An episode lasts at least this long, so that a cluster that flaps cannot flood the log. */
const EPISODE_MS_MIN = 5_000
const QUOTAS_MAX = 100

type Deps = Pick<RpcDeps, 'clocks' | 'warn'>

export class UncheckedLog {
  readonly #deps: Deps
  readonly #episodes = new Map<string, { readonly firstMs: number; lastMs: number; requests: number }>()

  constructor(deps: Deps) {
    this.#deps = deps
  }

  passed(quota: string): void {
    const nowMs = this.#deps.clocks.monotonicMs()
    const episode = this.#episodes.get(quota)
    if (episode !== undefined) {
      episode.lastMs = nowMs
      episode.requests++
    } else if (this.#episodes.size < QUOTAS_MAX) {
      this.#episodes.set(quota, { firstMs: nowMs, lastMs: nowMs, requests: 1 })
      this.#deps.warn(
        `the rate limit ${quota} got no decision; requests pass unchecked until the cluster decides again`,
      )
    }
  }

  admitted(quota: string): void {
    const episode = this.#episodes.get(quota)
    if (episode === undefined || this.#deps.clocks.monotonicMs() - episode.firstMs < EPISODE_MS_MIN) return
    this.#episodes.delete(quota)
    const { firstMs, lastMs, requests } = episode
    const spanMs = Math.round(lastMs - firstMs)
    this.#deps.warn(`the rate limit ${quota} is checked again; unchecked requests: ${requests} in ${spanMs} ms`)
  }
}
