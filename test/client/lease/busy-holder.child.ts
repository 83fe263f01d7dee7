/** Holds a lease and waits for another, with blocking steps of a twentieth of the TTL, until a file exists. */
import { existsSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { type ClientOptions, createClient } from '@leasehold/client'

const { options, ttlMs, stopFile } = JSON.parse(process.argv[2]!) as {
  options: ClientOptions
  ttlMs: number
  stopFile: string
}
const client = createClient(options)
const other = client.acquire('other', { wait: '10m' })
await client.withLease(`job-${process.pid}`, { ttl: ttlMs, renewFor: '10m' }, async (_lease, signal) => {
  console.log('holding')
  while (!existsSync(stopFile)) {
    signal.throwIfAborted()
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ttlMs / 20)
    await setImmediate()
  }
})
await (await other).release()
await client.close()
