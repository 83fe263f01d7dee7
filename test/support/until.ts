/** Waiting for conditions in real time. */
import { setTimeout as sleep } from 'node:timers/promises'

/** The deadline for anything that a test awaits in real time. It only catches a hang, so no slow machine reaches it. */
export const HANG_MS = 120_000
const POLL_MS = 25

/** Polls until the condition holds. It has no timeout of its own and relies on the test's. */
export async function until(holds: () => boolean): Promise<void> {
  while (!holds()) await sleep(2)
}

/** Polls `probe` until it returns something truthy, and returns that. After HANG_MS, the error names `condition`. */
export async function waitFor<T>(
  condition: string,
  probe: () => T | Promise<T>,
): Promise<NonNullable<Exclude<T, false>>> {
  for (const startMs = performance.now(); performance.now() - startMs < HANG_MS; await sleep(POLL_MS)) {
    const found = await probe()
    if (found) return found as NonNullable<Exclude<T, false>>
  }
  throw new Error(`timed out after ${HANG_MS / 1_000} s, waiting until ${condition}`)
}
