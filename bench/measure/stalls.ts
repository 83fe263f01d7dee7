/** Samples a server's event loop stalls, together with one other gauge. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ServerProcess } from '../system/server.js'

export const POLL_MS = 100

export interface Sample {
  readonly atMs: number
  readonly gauge: number
  /** The maximum since the previous scrape. */
  readonly stallMs: number
}

/** Takes a sample now, and then every 100 ms until stopped. */
export function pollStalls(server: ServerProcess, name: string): { samples: Sample[]; stop(): Promise<void> } {
  const samples: Sample[] = []
  let stopped = false
  const loop = (async () => {
    while (!stopped) {
      const [gauge = Number.NaN, stall = Number.NaN] = await server.metrics([name, 'leasehold_loop_stall_seconds'])
      samples.push({ atMs: performance.now(), gauge, stallMs: stall * 1_000 })
      await sleep(POLL_MS)
    }
  })()
  return {
    samples,
    async stop() {
      stopped = true
      await loop
    },
  }
}

export const longestStall = (samples: readonly Sample[]): number => Math.max(...samples.map(({ stallMs }) => stallMs))
