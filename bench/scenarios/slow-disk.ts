/**
 * Three members do nearly all that they can, and something befalls one of them: its disk becomes slow, or it is killed with -9 and comes back later. How soon is the
 * load served as before, while that lasts? The clients are the library's, with its defaults.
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
/** A sync takes so much longer. */
const SLOWER_MS = 100
/** Of what the members can do. */
const OFFERED = 0.9
const CLIENTS = 200
const IN_FLIGHT = 256
const LEASES = 200
/** The trouble lasts for so many times `seconds`; */
const LASTS = 3
/** and this soon all is to be as before. */
const BACK_S = 10

/** Members that have a part of a core each, also when they were started again. */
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
  /** Whom it befalls. */
  readonly leads: boolean
  /** Begins it; the returned function ends it. */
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
  { name: "a follower's disk is slow", leads: false, begin: slow },
  { name: "the leader's disk is slow", leads: true, begin: slow },
  { name: 'a follower is killed', leads: false, begin: killed },
  { name: 'the leader is killed', leads: true, begin: killed },
]

/** Where there is no follower, it befalls the leader. */
async function whom(cluster: Cluster, { leads }: Trouble): Promise<ServerProcess> {
  const leader = await cluster.leader()
  return leads ? leader : (cluster.servers.find((server) => server !== leader) ?? leader)
}

export const slowdisk: Scenario = {
  name: 'slowdisk',
  about: 'how soon three members serve as before when the disk of one is slow, or one is lost',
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
      // Their code is compiled while they have the processor.
      await able()
      for (const server of cluster.servers) held.hold(server)
      const { perS, latency } = await able()
      bench.say(`can do ${Math.round(perS)} cycles/s (p99 ${latency.p99.toFixed(0)} ms)`)
      const all: Figure[] = [{ name: 'C, cycles of acquire and release', value: perS, unit: '/s' }]
      const courses = new Map<string, DisturbedLoad>()
      for (const trouble of TROUBLES) {
        // Each trouble finds the cluster as it was measured: all members warm, and the clients spread over them.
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
        `Each member has ${CORES} of a core. C: ${IN_FLIGHT} cycles in flight. Then open loops at ${OFFERED} x C through ${Math.ceil(CLIENTS / shrink)} clients, beside ${count} leases that ` +
          `are held. A slow disk takes ${SLOWER_MS} ms longer for each sync. Each trouble lasts ${LASTS * seconds} s; "as before" counts from its beginning.`,
      )
      bench.draw(goodputPicture('Something befalls one of three members', courses, stretchMs))
      return all
    } finally {
      held.release()
      await keepers?.close()
      await callers.close()
    }
  },
}
