/**
 * Runs leases, quotas and pools on the test cluster, and prints what happened. The argument selects the fake timers,
 * and whether they are installed before or after the import.
 */
import { createRequire, syncBuiltinESMExports } from 'node:module'
import { mock } from 'node:test'

const [fakes, when] = process.argv.slice(2)
const require = createRequire(import.meta.url)

/** Replaces everything that Jest, Vitest or Sinon can, with timers that never fire and clocks that stand still. */
function freezeEverything(): void {
  const never = () => ({ ref: never, unref: never })
  const timers = { setTimeout: never, setInterval: never, setImmediate: never }
  const pending = () => new Promise(() => {})
  Object.assign(globalThis, timers, { queueMicrotask: never })
  Object.assign(require('node:timers'), timers)
  Object.assign(require('node:timers/promises'), { setTimeout: pending, setImmediate: pending })
  Object.assign(process, { nextTick: never, hrtime: Object.assign(() => [0, 0], { bigint: () => 0n }) })
  Date.now = performance.now = () => 0
  syncBuiltinESMExports()
}

function install(): void {
  if (fakes === 'frozen') freezeEverything()
  if (fakes === 'node:test') mock.timers.enable()
}

if (when === 'before') install()
const { createTestCluster } = await import('@leasehold/client/testing')
if (when === 'after') install()

const cluster = await createTestCluster()
const codeOf = (error: { code: string }): string => error.code
const machine = cluster.machine()
const client = cluster.client()
const first = await cluster.client({ machine }).acquire('leader', { ttl: '10s' })
machine.stall(15_000)
const second = await cluster.until(client.acquire('leader', { wait: '1m' }))

await cluster.until(client.setQuota('api', { perKey: true, bandwidths: ['1/m'] }))
const admit = async (): Promise<boolean> => (await cluster.until(client.admit('api', 'acme'))).admitted
const admitted = [await admit(), await admit()]
await cluster.restart()

await cluster.until(client.setPool('workers', { settleMs: 0 }))
await cluster.until(client.pool('workers').join('w1'))
const worker = await cluster.until(client.pool('workers').route('acme', ({ id }) => id))

const interrupted = client.acquire('leader', { wait: '1m' }).catch(codeOf)
await cluster.close()
const closed = [await interrupted, await client.setQuota('api', { bandwidths: ['1/m'] }).catch(codeOf)]
const result = { tokens: [first.token, second.token], admitted, worker, closed, endMs: cluster.time.nowMs }
// Streams need the real `process.nextTick`.
require('node:fs').writeSync(1, JSON.stringify(result))
