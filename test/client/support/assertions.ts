/** Helpers for client tests: expected rejections, and tests that run against an in-memory cluster. */
import type { LeaseholdError } from '@leasehold/client'
import { createTestCluster, type TestCluster } from '@leasehold/client/testing'
import t, { type Test } from '#tap'

/** Resolves with the promise's rejection reason. Rejects if the promise resolves. */
export const failure = (promise: Promise<unknown>): Promise<LeaseholdError> =>
  promise.then(
    () => {
      throw new Error('expected the promise to reject')
    },
    (reason) => reason,
  )

/** Defines a test with its own in-memory cluster, and checks that closing the cluster leaves no connection open. */
export function claim(name: string, check: (t: Test, cluster: TestCluster) => Promise<void>): void {
  t.test(name, async (t) => {
    const cluster = await createTestCluster()
    try {
      await check(t, cluster)
    } finally {
      await cluster.close()
    }
    t.equal(cluster.network.connections, 0, 'nothing is left open')
  })
}

/** Collects process warnings until the test ends, instead of printing them. */
export function captureWarnings(t: Test, warnings: string[] = []): string[] {
  t.capture(process, 'emitWarning', (warning) => void warnings.push(String(warning)))
  return warnings
}
