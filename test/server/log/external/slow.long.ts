/** Sweeps etcd's latency in virtual time: how high, how sudden, for which requests, and with how many members. */
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { onModel } from './support/cluster.js'
import { Holder, SLOWNESS, slowDown, termOf } from './support/slow.js'

const STEP_MS = 200
const SPELL_MS = 12_000

for (const members of [1, 3])
  for (const what of SLOWNESS)
    t.test(`${members} members, slow: ${what}`, async (t) => {
      const cluster = await onModel(t, members)
      const term = termOf(cluster)
      for (const busy of [false, true]) {
        const holders: Holder[] = []
        for (const member of busy ? cluster.members : []) holders.push(await Holder.at(member))
        for (const latencyMs of scaled([700, 2_000], [2_000]))
          for (const onsetMs of [STEP_MS, SPELL_MS / 2]) {
            const problems = new Set<unknown>()
            for (let ms = STEP_MS; ms <= SPELL_MS; ms += STEP_MS) {
              slowDown(cluster, latencyMs * Math.min(1, ms / onsetMs), what)
              for (const holder of holders) holder.renew()
              for (const { replica } of busy ? cluster.members : [])
                replica.readBarrier().catch((error) => problems.add(error.message))
              await cluster.advance(STEP_MS)
              for (const { replica } of cluster.members) problems.add(replica.unreadyCause)
            }
            slowDown(cluster, 0, what)
            await cluster.advance(10_000)
            t.strictSame(
              {
                term: termOf(cluster),
                problems: [...problems],
                failures: holders.flatMap(({ failures }) => failures.splice(0)),
                late: holders
                  .filter(({ slowestMs, pending }) => pending > 0 || slowestMs > 2.25 * latencyMs + 200)
                  .map((h) => h.slowestMs),
                latenciesAfter: cluster.members.map(({ log }) => log.latencyMs),
              },
              { term, problems: [null], failures: [], late: [], latenciesAfter: cluster.members.map(() => 0) },
              `${busy ? 'busy' : 'idle'}, ${latencyMs} ms, reached in ${onsetMs} ms`,
            )
          }
      }
    })
