/** What the client keeps reachable, with real sockets and garbage collection: async contexts, and links to signals. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from '#tap'
import { scratch, startServer } from '../support/process.js'
import { HANG_MS } from '../support/until.js'

const root = join(import.meta.dirname, '../../..')
const served = await startServer(join(scratch(t), 'data'))
t.teardown(() => served.end('SIGKILL'))

const PRELUDE = `
  import { getEventListeners, once } from 'node:events'
  import { setTimeout as sleep } from 'node:timers/promises'
  const options = { endpoints: ['${served.url}'], timeout: ${HANG_MS} }
  const collect = async () => {
    for (let i = 0; i < 4; i++) await sleep(5).then(() => gc())
  }
  const until = async (done) => {
    for (const endMs = performance.now() + ${HANG_MS}; !done() && performance.now() < endMs; ) await collect()
    return done()
  }`

/** Runs a program in a new process, and parses the JSON that it prints. It must emit no warning. */
async function run(program: string): Promise<unknown> {
  const args = ['--expose-gc', '--input-type=module', '-e', `${PRELUDE}\n${program}`]
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, { cwd: root, timeout: 5 * HANG_MS })
  return stderr === '' ? JSON.parse(stdout) : stderr
}

t.test('later events see neither the request that loaded the library nor the one that connected', async (t) => {
  const result = await run(`
    import { AsyncLocalStorage } from 'node:async_hooks'
    import { subscribe } from 'node:diagnostics_channel'
    import 'node:dns' // Node's own resolver retains the context that loads it.
    import { createRequire } from 'node:module'
    const storage = new AsyncLocalStorage()
    const seen = new Set()
    const listen = ({ request = 'connection' }) => seen.add(request + ' ' + storage.getStore()?.id)
    for (const name of ['request', 'connection']) subscribe('leasehold:' + name, listen)
    let library, client, first
    const use = async () => {
      await client.withLease('n', { ttl: '1h' }, () => client.quota('q').take())
      client.pool('p').ready({ timeout: 1 }).catch(() => {})
    }
    const request = (id, handle) => new Promise((done) => setImmediate(() => storage.run({ id }, handle).then(done)))
    await request('loader', async () => (library = createRequire(process.cwd() + '/')('@leasehold/client')))
    await request('first', async () => {
      first = new WeakRef(storage.getStore())
      client = library.createClient(options)
      await client.setQuota('q', { bandwidths: [{ tokens: 1000, perMs: 1000 }] })
      await use()
    })
    await request('second', use)
    const collected = await until(() => first.deref() === undefined)
    const events = [...seen].filter((event) => /^(acquire|connection|draw|release)/.test(event)).sort()
    await client.close()
    console.log(JSON.stringify({ collected, events }))`)
  const events = ['acquire first', 'acquire second', 'connection undefined', 'draw undefined']
  t.same(result, { collected: true, events: [...events, 'release first', 'release second'] })
})

/** Timers of more than a day are kept in `distant`, for the program to fire. */
const ROUTER = `
  const { createClient, systemEnvironment } = await import('@leasehold/client')
  const { clocks } = systemEnvironment
  const distant = new Set()
  const after = (delayMs, task) => {
    if (delayMs <= 86_400_000) return clocks.after(delayMs, task)
    distant.add(task)
    return { cancel: () => distant.delete(task), hold() {} }
  }
  const client = createClient(options, { ...systemEnvironment, clocks: { ...clocks, after } })
  const name = 'pool-' + process.pid
  await client.setPool(name, { settleMs: 0 })
  const pool = client.pool(name)
  await pool.join('w', { ttl: '1h' })
  await pool.ready()`

t.test("the caller's abort ends a streaming response, and the route's timeouts do not", async (t) => {
  const result = await run(`${ROUTER}
    const { createServer, get } = await import('node:http')
    const responses = new Set()
    const server = createServer((_, response) => {
      responses.add(response.on('close', () => responses.delete(response)))
      response.write('x')
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const url = 'http://127.0.0.1:' + server.address().port
    const stop = new AbortController()
    const route = (call) => pool.route('t', (_, { signal }) => call(signal), { signal: stop.signal, timeout: '2d' })
    const read = async (body) => {
      try {
        for await (const _ of body);
      } catch (error) {
        return error === stop.signal.reason || error.code
      }
    }
    const body = (response) => response.body
    const reads = (await Promise.all([
      route((signal) => fetch(url, { signal })).then(body),
      route((signal) => fetch(url, { signal }).then(body)),
      route((signal) => fetch(url, { signal: AbortSignal.any([signal]) })).then(body),
      route((signal) => new Promise((resolve) => get(url, { signal }, resolve).on('error', () => {}))),
    ])).map(read)
    for (const timeOut of distant) timeOut()
    await collect()
    const streaming = responses.size
    stop.abort(new Error('gone'))
    const closed = await until(() => responses.size === 0)
    server.close().closeAllConnections()
    console.log(JSON.stringify({ streaming, closed, errors: await Promise.all(reads) }))
    await client.close()`)
  t.same(result, { streaming: 4, closed: true, errors: [true, true, true, 'ECONNRESET'] })
})

t.test('routed calls leave nothing on a long-lived signal, and do not retain a short-lived one', async (t) => {
  const result = await run(`${ROUTER}
    const { signal } = new AbortController()
    const call = (_, { signal }) => (signal.addEventListener('abort', () => signal), {})
    const heapAfter = async (calls) => {
      for (let i = 0; i < calls; i++) {
        await pool.route('t', call, { signal })
        if (i % 1_000 === 0) await sleep(0)
      }
      await until(() => getEventListeners(signal, 'abort').length === 0)
      await collect()
      return process.memoryUsage().heapUsed
    }
    const before = await heapAfter(10_000)
    const grown = (await heapAfter(20_000)) - before
    const short = await (async () => {
      const { signal } = new AbortController()
      const result = await pool.route('t', call, { signal })
      signal.addEventListener('abort', () => result)
      return new WeakRef(signal)
    })()
    const collected = await until(() => short.deref() === undefined)
    console.log(JSON.stringify({ listeners: getEventListeners(signal, 'abort').length, collected, grown }))
    await client.close()`)
  t.match(result, { listeners: 0, collected: true })
  const { grown } = result as { grown: number }
  t.ok(grown < 2 ** 22, `the heap grew by ${grown} bytes`)
})
