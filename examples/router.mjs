// A router with six worker processes. Start a server with `leasehold serve`, then:
//
//   node examples/router.mjs          prints its URL and PID; reads LEASEHOLD_URL and PORT
//   curl localhost:8080/acme          one of acme's two workers responds
//   curl localhost:8080/acme/poison   crashes acme's workers, but never more than three of the six
//   kill -HUP PID                     restarts the workers one at a time, without failing a request
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { createClient } from 'leasehold'

const IDS = ['w1', 'w2', 'w3', 'w4', 'w5', 'w6']
const client = createClient({ endpoints: [process.env.LEASEHOLD_URL ?? 'http://127.0.0.1:7420'] })
const pool = client.pool('example')

async function listen(port, handler) {
  const server = createServer(handler).listen(port, '127.0.0.1')
  await once(server, 'listening')
  return { server, url: `http://127.0.0.1:${server.address().port}` }
}

async function runWorker(id, port) {
  const { server, url } = await listen(port, (request, response) => {
    if (request.url.endsWith('/poison')) process.exit(1)
    response.end(`${id}\n`)
  })
  for (const event of ['SIGTERM', 'disconnect']) process.on(event, () => client.close({ drain: '25s' }))
  let announced = false
  // An HTTP server has no work loop. To check its dependencies, pass `health` to serve().
  const work = () => {
    if (!announced) process.send(server.address().port)
    announced = true
    return 'idle'
  }
  await pool.serve(id, work, {
    meta: url,
    ttl: '3s',
    takeover: true,
    keepPlace: true,
    grace: '1.2s',
    drain: () => once(server.close(), 'close'),
  })
  process.exit(0)
}

async function forward(request, response) {
  const tenant = request.url.split('/')[1]
  const call = async (worker, { signal }) => {
    const reply = await fetch(worker.meta + request.url, { signal })
    const body = await reply.text()
    // Only a call that throws makes route() avoid this worker, and try another.
    if (reply.status >= 500 || reply.status === 429) throw new Error(`status ${reply.status}`)
    return { status: reply.status, body }
  }
  try {
    const { status, body } = await pool.route(tenant, call, { attemptTimeout: '5s' })
    response.writeHead(status).end(body)
  } catch (error) {
    response.writeHead(error.code === 'INVALID_ARGUMENT' ? 400 : 503).end(`${error.message}\n`)
  }
}

async function startWorker(id, previousPort = 0) {
  const child = fork(fileURLToPath(import.meta.url), [id, previousPort])
  const exited = once(child, 'exit')
  const [port] = await once(child, 'message')
  return { id, child, exited, port }
}

async function untilUp(id) {
  const isUp = (worker) => worker.id === id && worker.state === 'up'
  while (!pool.shardOf('any', { size: IDS.length }).workers.some(isUp)) await sleep(20)
}

async function runRouter() {
  await client.setPool('example', { shardSize: 2, replacementsMax: 1, metaBytesMax: 32, settleMs: 0 })
  const workers = await Promise.all(IDS.map((id) => startWorker(id)))
  await pool.ready()
  let restarts = Promise.resolve()
  const restartAll = async () => {
    for (const [i, { id, child, exited, port }] of workers.entries()) {
      child.kill('SIGTERM')
      await exited
      // With the same address, routers use it again within a second. A new one arrives with the next map.
      workers[i] = await startWorker(id, port)
      await untilUp(id)
    }
    console.log('restarted all workers')
  }
  process.on('SIGHUP', () => {
    restarts = restarts.then(restartAll)
  })
  const { url } = await listen(Number(process.env.PORT ?? 8080), forward)
  console.log(`routing on ${url}, PID ${process.pid}`)
}

const [id, port] = process.argv.slice(2)
await (id === undefined ? runRouter() : runWorker(id, Number(port)))
