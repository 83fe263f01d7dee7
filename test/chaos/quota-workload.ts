/** The quota workload: clients take as much as they can, both from prefetched tokens and by calling a member. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, createClient, LeaseholdError } from '@leasehold/client'
import { LEAF_QUOTAS, QUOTAS, type Take } from './quota-checker.js'

const CLIENTS = 3
const TICK_MS = 5
const TAKES_PER_TICK = 16

export class QuotaWorkload {
  readonly takes: Take[] = []
  /** Requests to a member whose outcome is unknown. */
  unknown = 0
  denied = 0
  readonly #clients: readonly Client[]

  constructor(urls: readonly string[]) {
    this.#clients = Array.from({ length: CLIENTS }, (_, i) =>
      createClient({
        endpoints: urls.map((_url, k) => urls[(i + k) % urls.length]!),
        name: `taker-${i}`,
        timeout: '2s',
      }),
    )
  }

  /** Starts the workers. They run until the process exits, so a rejected promise is a failure. */
  start(): Promise<never>[] {
    return this.#clients.flatMap((client, i) => [
      this.#takeLocally(client, i === 0),
      ...LEAF_QUOTAS.map((_, quota) => this.#takeRemotely(client, quota)),
    ])
  }

  async #takeLocally(client: Client, createsQuotas: boolean): Promise<never> {
    // `QUOTAS` lists a parent before its children.
    for (const { name, parent, tokens, perMs, burst } of createsQuotas ? QUOTAS : [])
      await retry(() => client.setQuota(name, { bandwidths: [{ tokens, perMs, burst }], parent }))
    for (;;) {
      for (const [at, { name, burst }] of LEAF_QUOTAS.entries()) {
        const quota = client.quota(name)
        for (let times = 0; times < TAKES_PER_TICK; times++) {
          const tokens = 1 + (times % Math.min(4, burst))
          if (!quota.tryTake(tokens).ok) break
          const nowMs = performance.now()
          this.takes.push([at, tokens, nowMs, nowMs])
        }
      }
      await sleep(TICK_MS)
    }
  }

  async #takeRemotely(client: Client, at: number): Promise<never> {
    for (;;) {
      const fromMs = performance.now()
      try {
        const admission = await client.admit(LEAF_QUOTAS[at]!.name)
        if (admission.admitted) this.takes.push([at, admission.taken, fromMs, performance.now()])
        else {
          this.denied++
          await sleep(Math.min(100, admission.retryAfterMs))
        }
      } catch (error) {
        if (!(error instanceof LeaseholdError)) throw error
        if (error.executed === 'unknown') this.unknown++
        await sleep(10 * TICK_MS)
      }
    }
  }
}

/** Retries on retryable errors, because the cluster may have no leader yet. */
export async function retry<T>(task: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await task()
    } catch (error) {
      if (!(error instanceof LeaseholdError) || !error.retryable) throw error
      await sleep(10 * TICK_MS)
    }
  }
}
