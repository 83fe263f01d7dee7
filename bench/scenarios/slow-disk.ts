/**
 * Measures how fast goodput recovers while one of three members, at 90% of capacity, has a slow disk or is down after a
 * SIGKILL. Clients use the library's defaults.
 */

import { Fleet } from '../clients/fleet.js'
import { Keepers } from '../clients/library-holders.js'
import { courseFigures, type DisturbedLoad, goodputPicture, takeCourse } from '../load/disturbed-load.js'
import { closedLoop } from '../load/driver.js'
import { ENDS } from '../raw/flood.js'
import type { Figure } from '../report/report.js'
import type { Scenario } from '../scenario.js'
import type { Cluster } from '../system/cluster.js'
import { CpuLimit, cpuLimitMissing } from '../system/cpu-limit.js'
import type { ServerProcess } from '../system/server.js'
import { SlowSyncs, slowSyncsMissing } from '../system/slow-fsync.js'
import { skips } from './notes.js'

const CORES = 0.25
/** Delay added to each fsync. */
const SLOWER_MS = 100
/** Offered load, as a fraction of capacity. */
const OFFERED = 0.9
const CLIENTS = 200
const IN_FLIGHT = 256
const LEASES = 200
/** Length of each fault, as a multiple of --seconds. */
const LASTS = 3
/** Target for the recovery time, from the start of the fault. */
const BACK_S = 10

/** The CPU limits of the members. A restarted member needs `apply` again. */
class Held {
  readonly #limits = new Map<ServerProcess, CpuLimit>()

  hold(server: ServerProcess): void {
    this.#limits.get(server)?.release()
    const limit = new CpuLimit(server.pid, CORES)
    this.#limits.set(server, limit)
    limit.pin()
  }

  release(): void {
    for (const limit of this.#limits.values()) limit.release()
  }
}

interface Trouble {
  readonly name: string
  /** Whether the fault hits the leader or a follower. */
  readonly leads: boolean
  /** Injects the fault, and returns the function that heals it. */
  readonly begin: (member: ServerProcess, held: Held) => Promise<() => Promise<void>>
}

const slow: Trouble['begin'] = async ({ pid }) => {
  const syncs = await SlowSyncs.begin(pid, SLOWER_MS)
  return () => syncs.end()
}

const killed: Trouble['begin'] = async (member, held) => {
  await member.kill()
  return async () => {
    member.respawn()
    held.hold(member)
  }
}

const TROUBLES: readonly Trouble[] = [
  { name: 'slow follower disk', leads: false, begin: slow },
  { name: 'slow leader disk', leads: true, begin: slow },
  { name: 'follower killed', leads: false, begin: killed },
  { name: 'leader killed', leads: true, begin: killed },
]

/** Falls back to the leader if there is no follower. */
async function whom(cluster: Cluster, { leads }: Trouble): Promise<ServerProcess> {
  const leader = await cluster.leader()
  return leads ? leader : (cluster.servers.find((server) => server !== leader) ?? leader)
}

export const slowdisk: Scenario = {
  name: 'slowdisk',
  about: 'goodput recovery when one of three members has a slow disk or is killed',
  repeats: 1,
  members: 3,
  apart: true,
  async run(bench) {
    const { seconds, shrink } = bench
    const stretchMs = seconds * 200
    if (skips(bench, cpuLimitMissing() ?? slowSyncsMissing())) return []
    const cluster = await bench.startCluster()
    const open = (n: number) => Fleet.open(cluster.urls, Math.ceil(CLIENTS / shrink), `slowdisk${n}`)
    let callers = await open(0)
    const held = new Held()
    let keepers: Keepers | undefined
    try {
      const able = (times = LASTS) =>
        closedLoop({ unit: callers.cycle, inFlight: IN_FLIGHT, seconds: times * seconds, kinds: ENDS })
      const count = Math.ceil(LEASES / shrink)
      keepers = await Keepers.start(cluster.urls, count)
      // Warm up the JIT before limiting the CPU.
      await able()
      for (const server of cluster.servers) held.hold(server)
      const { perS, latency } = await able()
      bench.say(`capacity ${Math.round(perS)} cycles/s (p99 ${latency.p99.toFixed(0)} ms)`)
      const all: Figure[] = [{ name: 'capacity C, acquire/release cycles', value: perS, unit: '/s' }]
      const courses = new Map<string, DisturbedLoad>()
      for (const trouble of TROUBLES) {
        // Start each fault from the state in which capacity was measured: members warm, clients spread over them.
        held.release()
        await callers.close()
        callers = await open(courses.size + 1)
        await able(1)
        for (const server of cluster.servers) held.hold(server)
        const member = await whom(cluster, trouble)
        let mend = async () => {}
        const course = await takeCourse({
          callers,
          keepers,
          ratePerS: OFFERED * perS,
          seconds: [seconds, LASTS * seconds, seconds],
          begin: async () => {
            mend = await trouble.begin(member, held)
          },
          end: () => mend(),
        })
        held.release()
        await member.ready()
        all.push(
          ...courseFigures(trouble.name, course, {
            sinceMs: course.beganMs,
            backS: BACK_S,
            untilMs: course.endedMs,
            stretchMs,
          }),
        )
        courses.set(trouble.name, course)
      }
      bench.note(
        `Each member is limited to ${CORES} cores. Capacity C is measured with ${IN_FLIGHT} cycles in flight. Open loops then offer ${OFFERED} x C through ${Math.ceil(CLIENTS / shrink)} clients, while ${count} leases ` +
          `are held. A slow disk adds ${SLOWER_MS} ms to each fsync. Each fault lasts ${LASTS * seconds} s, and recovery time counts from its start.`,
      )
      bench.draw(goodputPicture('Goodput during a fault on one of three members', courses, stretchMs))
      return all
    } finally {
      held.release()
      await keepers?.close()
      await callers.close()
    }
  },
}
