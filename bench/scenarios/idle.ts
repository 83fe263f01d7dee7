/**
 * Measures the CPU time and memory of each member of an idle cluster: first with empty state, then with one lease held,
 * which keeps cluster time advancing. JIT compilation after startup is excluded by a warm-up.
 */

import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'

/** Multiplies --seconds, because CPU time has a resolution of 10 ms, about what an idle member uses per second. */
const DURATION_FACTOR = 12
const MB = 1_048_576
/** Longer than any run. */
const TTL_MS = 86_400_000
const CPU_MS_MAX = 15
const MEMORY_MB_MAX = 100

const sleep = (seconds: number) => new Promise((resolve) => setTimeout(resolve, seconds * 1_000))

interface Cost {
  readonly cpuMs: number
  readonly memoryMB: number
}

/** Returns CPU time per second and final RSS, for the leader and for the average follower. */
async function measureCosts(
  { servers }: Cluster,
  leader: ServerProcess,
  seconds: number,
): Promise<readonly [Cost, Cost]> {
  const beganMs = performance.now()
  const before = await Promise.all(servers.map((server) => server.cpuMs()))
  await sleep(seconds)
  const after = await Promise.all(servers.map((server) => server.cpuMs()))
  const tookS = (performance.now() - beganMs) / 1_000
  const memory = await Promise.all(servers.map((server) => server.rssBytes()))
  const perServer = servers.map((_, i) => ({ cpuMs: (after[i]! - before[i]!) / tookS, memoryMB: memory[i]! / MB }))
  const others = perServer.filter((_, i) => servers[i] !== leader)
  const mean = (value: (cost: Cost) => number) => others.reduce((sum, cost) => sum + value(cost), 0) / others.length
  return [
    perServer[servers.indexOf(leader)]!,
    { cpuMs: mean((cost) => cost.cpuMs), memoryMB: mean((cost) => cost.memoryMB) },
  ]
}

async function holdLease(leader: ServerProcess): Promise<void> {
  const response = await fetch(`${leader.url}/v1/leases/bench-idle`, {
    method: 'PUT',
    headers: { 'content-type': 'application/json', 'leasehold-client': 'bench', 'idempotency-key': 'idle' },
    body: JSON.stringify({ holder: 'bench', ttlMs: TTL_MS }),
  })
  if (!response.ok) throw new Error(`cannot acquire the lease: ${await response.text()}`)
}

export const idle: Scenario = {
  name: 'idle',
  about: 'CPU time and memory of an idle cluster',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench: Bench) {
    const cluster = await bench.startCluster()
    const leader = await cluster.leader()
    const seconds = DURATION_FACTOR * bench.seconds
    await sleep(seconds)
    const unused = await measureCosts(cluster, leader, seconds)
    await holdLease(leader)
    const held = await measureCosts(cluster, leader, seconds)
    bench.note(
      `${bench.members} members, after an idle warm-up of ${seconds} s. 10 ms of CPU time per second is 1% of a core.`,
    )
    return ['leader', 'follower'].flatMap((role, i): Figure[] => [
      { name: `${role}: CPU time per second`, value: unused[i]!.cpuMs, unit: 'ms', target: atMost(CPU_MS_MAX) },
      { name: `${role}: RSS`, value: unused[i]!.memoryMB, unit: 'MB', target: atMost(MEMORY_MB_MAX) },
      { name: `${role}: CPU time per second, one lease held`, value: held[i]!.cpuMs, unit: 'ms' },
    ])
  },
}

const atMost = (times: number) => ({ sense: 'at most', times, of: 'absolute' }) as const
