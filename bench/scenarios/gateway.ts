/** Measures the CPU time of a gateway check against a bare HTTP server, and the latency that it adds behind nginx. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { connect } from 'node:net'
import { join } from 'node:path'
import { NODE_FLAGS } from '#server/cli/process/node-flags.js'
import { closedLoop, type Done, type LoadResult } from '../load/driver.js'
import { type CpuSource, cpuOfAll, measureCpu } from '../measure/cpu.js'
import { median } from '../measure/latency.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import { hasNginx, startNginx } from '../system/nginx.js'

const KEYS = 10_000
const CONNECTIONS = 32
const ROUNDS = 5
/** A count instead of a time, so that the JIT compiler finishes on a slow machine too. */
const WARM_UP_REQUESTS = 50_000
const SECRET = 's'.repeat(64)
const SECRET_HEADER = 'Leasehold-Gateway-Secret'
const CHECK = '/v1/check/bench?header=x-api-key&timeoutMs=10000'
/** Admits every request, but refills slowly, so that all buckets stay in memory and are replicated. */
const QUOTA = { perKey: true, bandwidths: [{ tokens: 1_000_000, perMs: 86_400_000, burst: 1_000_000 }] }

let nextKey = 0

/** Sends requests for all keys in turn, one at a time on each connection. Throws unless every response is a 204. */
async function load(port: number, path: string, inFlight: number, seconds: number): Promise<LoadResult> {
  const head = `GET ${path} HTTP/1.1\r\nHost: bench\r\n${SECRET_HEADER}: ${SECRET}\r\nX-Api-Key: ${'k'.repeat(32)}`
  const waiting: Done[] = []
  const sockets = Array.from({ length: inFlight }, (_, lane) =>
    connect({ port, host: '127.0.0.1', noDelay: true })
      .on('data', (data) => waiting[lane]!(data.toString('latin1', 9, 12) === '204'))
      .on('error', () => waiting[lane]?.(false)),
  )
  const unit = (lane: number, done: Done) => {
    waiting[lane] = done
    sockets[lane]!.write(`${head}${nextKey++ % KEYS}\r\n\r\n`, 'latin1')
  }
  try {
    const result = await closedLoop({ unit, inFlight, seconds, warmSeconds: 0 })
    if (result.failed > 0) throw new Error(`${result.failed} requests for ${path} were not admitted`)
    return result
  } finally {
    for (const socket of sockets) socket.destroy()
  }
}

interface Target {
  readonly port: number
  readonly cpu: CpuSource
}

async function compareCpu(bench: Bench, bare: Target, leader: Target): Promise<Figure[]> {
  const measure = async ({ port, cpu }: Target) =>
    // CPU time has a resolution of 10 ms, so a very short load can measure 0.
    Math.max(0.01, (await measureCpu(cpu, () => load(port, CHECK, CONNECTIONS, bench.seconds / 2))).serverUs)
  const [bareUs, checkUs]: [number[], number[]] = [[], []]
  for (const { port } of [bare, leader])
    for (let sent = 0; sent < WARM_UP_REQUESTS / bench.shrink; )
      sent += (await load(port, CHECK, CONNECTIONS, bench.seconds / 2)).ended
  for (let round = 1; round <= ROUNDS; round++) {
    const [one, other] = [await measure(bare), await measure(leader)]
    bench.progress(`round ${round}: bare ${one.toFixed(1)} us, check ${other.toFixed(1)} us`)
    bareUs.push(one)
    checkUs.push(other)
  }
  const ratios = checkUs.map((us, round) => us / bareUs[round]!)
  bench.note(
    `${KEYS} API keys on ${CONNECTIONS} connections, with a secret. Both servers get the same requests. Ratio in each round: ${ratios.map((ratio) => ratio.toFixed(2)).join(', ')}.`,
  )
  return [
    { name: 'CPU time per request, bare node:http', value: median(bareUs), unit: 'us' },
    { name: 'CPU time per check, leader', value: median(checkUs), unit: 'us' },
    { name: 'check / bare', value: median(ratios), unit: 'x', target: { sense: 'at most', times: 2, of: 'absolute' } },
  ]
}

/** `members` maps each role to its gateway port. */
async function addedLatency(bench: Bench, backend: number, members: Record<string, number>): Promise<Figure[]> {
  const upstreams = Object.entries({ backend, ...members }).map(
    ([name, port]) => `upstream ${name} { server 127.0.0.1:${port}; keepalive 8; }`,
  )
  const locations = Object.keys(members).map(
    (role) => `location = /${role} { auth_request /check/${role}; proxy_pass http://backend; }
      location = /check/${role} { proxy_pass http://${role}${CHECK}; }`,
  )
  const common = 'proxy_http_version 1.1; proxy_set_header Connection ""; location / { proxy_pass http://backend; }'
  const nginx = await startNginx(bench.parent, upstreams.join(' '), `${common} ${locations.join(' ')}`)
  try {
    const plain = (await load(nginx.port, '/', 1, bench.seconds)).latency
    const figures: Figure[] = [{ name: 'nginx without a check, p50', value: plain.p50, unit: 'ms' }]
    for (const role of Object.keys(members)) {
      const { latency } = await load(nginx.port, `/${role}`, 1, bench.seconds)
      for (const at of ['p50', 'p99'] as const)
        figures.push({ name: `added by a check, ${role}, ${at}`, value: latency[at] - plain[at], unit: 'ms' })
    }
    bench.note('Latency is measured through nginx with one request in flight, minus the same without auth_request.')
    return figures
  } finally {
    await nginx.close()
  }
}

export const gateway: Scenario = {
  name: 'gateway',
  about: 'CPU time of a gateway check, and the latency that it adds behind nginx',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const folder = await mkdtemp(join(bench.parent, 'gateway-'))
    const bare = fork(new URL('../measure/no-content.child.js', import.meta.url), { execArgv: [...NODE_FLAGS] })
    try {
      const [barePort] = (await once(bare, 'message')) as [number]
      const secretFile = join(folder, 'secret')
      await writeFile(secretFile, SECRET)
      const cluster = await bench.startCluster(['--gateway-listen', '127.0.0.1:0', '--gateway-secret-file', secretFile])
      const leader = await cluster.leader()
      const follower = cluster.servers.find((server) => server !== leader)
      const ports = { leader: await leader.gatewayPort(), ...(follower && { follower: await follower.gatewayPort() }) }
      const put = { method: 'PUT', headers: { 'content-type': 'application/json' }, body: JSON.stringify(QUOTA) }
      const created = await fetch(`${leader.url}/v1/quotas/bench`, put)
      if (!created.ok) throw new Error(`cannot create the quota: ${await created.text()}`)
      const figures = await compareCpu(
        bench,
        { port: barePort, cpu: cpuOfAll([bare.pid!]) },
        { port: ports.leader, cpu: cpuOfAll([leader.pid]) },
      )
      if (hasNginx()) return [...figures, ...(await addedLatency(bench, barePort, ports))]
      bench.progress('SKIPPED: the latency figures need nginx')
      bench.note('Latency was skipped: nginx is not installed.')
      return figures
    } finally {
      bare.kill()
      await rm(folder, { recursive: true, force: true })
    }
  },
}
