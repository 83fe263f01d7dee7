import { join } from 'node:path'
import t, { type Test } from '#tap'
import { type Server, scratch, serving } from '../../../support/process.js'
import { stopUnderLoad } from '../support/stopping.js'

/** Starts a server in whose process `source` runs first. */
function servingWithPreload(t: Test, source: string): Promise<Server> {
  const NODE_OPTIONS = `--import=data:text/javascript,${encodeURIComponent(source)}`
  return serving(t, join(scratch(t), 'data'), [], { NODE_OPTIONS })
}

t.test('a server under load exits cleanly on SIGTERM, and loses nothing', stopUnderLoad)

for (const signal of ['SIGINT', 'SIGTERM'] as const) {
  t.test(`a duplicate ${signal} never finds the server without a handler`, async (t) => {
    const { child, done } = await servingWithPreload(
      t,
      `process.on('removeListener', (event) => {
        if (event === '${signal}' && process.listenerCount(event) === 0) process.kill(process.pid, event)
      })`,
    )
    child.kill(signal)
    const outcome = await done
    t.has(outcome, { code: 0, signal: null, err: '' })
    t.match(outcome.out, new RegExp(`"signal":"${signal}"`))
  })
}

t.test('a second signal ends a shutdown that hangs, but only after a second', async (t) => {
  const { child, done } = await servingWithPreload(
    t,
    `const exit = process.exit
    process.exit = (code) => (code === 0 ? setInterval(() => {}, 1000) : exit(code))`,
  )
  const startedMs = performance.now()
  const repeating = setInterval(() => child.kill('SIGTERM'), 50)
  const outcome = await done.finally(() => clearInterval(repeating))
  t.has(outcome, { code: 1, signal: null })
  t.ok(performance.now() - startedMs > 1_000)
})
