/** A crashed server must exit at once, so that a supervisor can restart it and clients do not wait on it. */
import { join } from 'node:path'
import t from '#tap'
import { leasehold, scratch, serving } from '../../support/process.js'

for (const signal of ['SIGABRT', 'SIGBUS', 'SIGFPE', 'SIGILL', 'SIGSEGV', 'SIGTRAP'] as const) {
  t.test(`${signal} kills a server at once, and it can be restarted`, async (t) => {
    const data = join(scratch(t), 'data')
    const server = await serving(t, data)
    const startedMs = performance.now()
    server.child.kill(signal)
    const { out } = await server.done
    t.ok(performance.now() - startedMs < 5_000, 'a core may have to be written first')
    t.notMatch(out, /stopping/, 'there is no graceful shutdown')
    const again = await serving(t, data)
    t.equal((await leasehold(['status', '--url', again.url])).code, 0)
  })
}
