/**
 * Measures how fast goodput recovers while one of three members, at 90% of capacity, has a slow disk or is down after a
 * SIGKILL. Clients use the library's defaults.
 */

import { Fleet } from '../clients/fleet.js'
import { LibraryHolders } from '../clients/library-holders.js'
import { type DisturbedLoad, goodputChart, recoveryFigures, runDisturbedLoad } from '../load/disturbed-load.js'
import { closedLoop } from '../load/driver.js'
import { OUTCOMES } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { CpuLimit, cpuLimitUnavailable } from '../system/cpu-limit.js'
import type { ServerProcess } from '../system/server.js'
import { SlowFsync, slowFsyncUnavailable } from '../system/slow-fsync.js'
import { skipIfUnavailable } from './notes.js'

const CORES = 0.25
/** Delay added to each fsync. */
const SLOWER_MS = 100
/** Offered load, as a fraction of capacity. */
const OFFERED = 0.9
const CLIENTS = 200
const IN_FLIGHT = 256
const LEASES = 200
/** Length of each fault, as a multiple of --seconds. */
const FAULT_FACTOR = 3
/** Target for the recovery time, from the start of the fault. */
const RECOVERY_TARGET_S = 10

/** The CPU limits of the members. A restarted member needs `apply` again. */
class CpuLimits {
  readonly #limits = new Map<ServerProcess, CpuLimit>()

  apply(server: ServerProcess): void {
    this.#limits.get(server)?.release()
    const limit = new CpuLimit(server.pid, CORES)
    this.#limits.set(server, limit)
    limit.pin()
  }

  release(): void {
    for (const limit of this.#limits.values()) limit.release()
  }
}

interface Fault {
  readonly name: string
  /** Whether the fault hits the leader or a follower. */
  readonly hitsLeader: boolean
  /** Injects the fault, and returns the function that heals it. */
  readonly begin: (member: ServerProcess, limits: CpuLimits) => Promise<() => Promise<void>>
}

const slowDownDisk: Fault['begin'] = async ({ pid }) => {
  const syncs = await SlowFsync.begin(pid, SLOWER_MS)
  return () => syncs.end()
}

const killMember: Fault['begin'] = async (member, limits) => {
  await member.kill()
  return async () => {
    member.respawn()
    limits.apply(member)
  }
}

const FAULTS: readonly Fault[] = [
  { name: 'slow follower disk', hitsLeader: false, begin: slowDownDisk },
  { name: 'slow leader disk', hitsLeader: true, begin: slowDownDisk },
  { name: 'follower killed', hitsLeader: false, begin: killMember },
  { name: 'leader killed', hitsLeader: true, begin: killMember },
]

/** Falls back to the leader if there is no follower. */
async function pickVictim(cluster: Cluster, { hitsLeader }: Fault): Promise<ServerProcess> {
  const leader = await cluster.leader()
  return hitsLeader ? leader : (cluster.servers.find((server) => server !== leader) ?? leader)
}

export const slowdisk: Scenario = {
  name: 'slowdisk',
  about: 'goodput recovery when one of three members has a slow disk or is killed',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const { seconds, shrink } = bench
    const intervalMs = seconds * 200
    if (skipIfUnavailable(bench, cpuLimitUnavailable() ?? slowFsyncUnavailable())) return []
    const cluster = await bench.startCluster()
    const open = (n: number) => Fleet.open(cluster.urls, Math.ceil(CLIENTS / shrink), `slowdisk${n}`)
    let callers = await open(0)
    const limits = new CpuLimits()
    let holders: LibraryHolders | undefined
    try {
      const measureCapacity = (times = FAULT_FACTOR) =>
        closedLoop({ unit: callers.cycle, inFlight: IN_FLIGHT, seconds: times * seconds, kinds: OUTCOMES })
      const count = Math.ceil(LEASES / shrink)
      holders = await LibraryHolders.start(cluster.urls, count)
      // Warm up the JIT before limiting the CPU.
      await measureCapacity()
      for (const server of cluster.servers) limits.apply(server)
      const { perS, latency } = await measureCapacity()
      bench.progress(`capacity ${Math.round(perS)} cycles/s (p99 ${latency.p99.toFixed(0)} ms)`)
      const all: Figure[] = [{ name: 'capacity C, acquire/release cycles', value: perS, unit: '/s' }]
      const loads = new Map<string, DisturbedLoad>()
      for (const fault of FAULTS) {
        // Start each fault from the state in which capacity was measured: members warm, clients spread over them.
        limits.release()
        await callers.close()
        callers = await open(loads.size + 1)
        await measureCapacity(1)
        for (const server of cluster.servers) limits.apply(server)
        const member = await pickVictim(cluster, fault)
        let heal = async () => {}
        const load = await runDisturbedLoad({
          callers,
          holders,
          ratePerS: OFFERED * perS,
          seconds: [seconds, FAULT_FACTOR * seconds, seconds],
          injectFault: async () => {
            heal = await fault.begin(member, limits)
          },
          healFault: () => heal(),
        })
        limits.release()
        await member.ready()
        all.push(
          ...recoveryFigures(fault.name, load, {
            sinceMs: load.faultStartMs,
            recoveryTargetS: RECOVERY_TARGET_S,
            untilMs: load.faultEndMs,
            intervalMs,
          }),
        )
        loads.set(fault.name, load)
      }
      bench.note(
        `Each member is limited to ${CORES} cores. Capacity C is measured with ${IN_FLIGHT} cycles in flight. Open loops then offer ${OFFERED} x C through ${Math.ceil(CLIENTS / shrink)} clients, while ${count} leases ` +
          `are held. A slow disk adds ${SLOWER_MS} ms to each fsync. Each fault lasts ${FAULT_FACTOR * seconds} s, and recovery time counts from its start.`,
      )
      bench.addChart(goodputChart('Goodput during a fault on one of three members', loads, intervalMs))
      return all
    } finally {
      limits.release()
      await holders?.close()
      await callers.close()
    }
  },
}
