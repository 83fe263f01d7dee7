/**
 * Checks that quotas never over-admit: clients take all that they can while members, including the leader, are killed
 * with SIGKILL. Every admission is timed on this process's clock and checked against the bound over every window.
 */
import { type Client, createClient } from '@leasehold/client'
import { Admissions } from '../measure/admissions.js'
import type { Figure } from '../report/report.js'
import type { Bench, Scenario } from '../scenario.js'

const CLIENTS = 6
const KILLS = 10
const EVERY_MS = 4_000
const QUOTAS = [
  { name: 'bench/overdraft/small', tokens: 100, perMs: 1_000, burst: 25 },
  { name: 'bench/overdraft/large', tokens: 50_000, perMs: 1_000, burst: 100_000 },
  { name: 'bench/overdraft/slow', tokens: 600, perMs: 60_000, burst: 50 },
] as const
/** Minimum utilization of the two fast quotas, including failovers. */
const ADMITTED_AT_LEAST = 0.5

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Takes as many tokens as possible from one quota, until stopped. */
async function takeGreedily(
  client: Client,
  name: string,
  burst: number,
  admissions: Admissions,
  state: { stopped: boolean; worst: number },
) {
  const quota = client.quota(name)
  const size = Math.max(1, Math.floor(burst / 100))
  while (!state.stopped) {
    for (let i = 0; i < 64; i++) {
      if (!quota.tryTake(size).ok) break
      const excess = admissions.admit(size, performance.now())
      if (excess !== null) state.worst = Math.max(state.worst, excess.tokens)
    }
    await sleep(2)
  }
}

export const overdraft: Scenario = {
  name: 'overdraft',
  about: 'checks that quotas never over-admit in any window while members are killed',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench: Bench): Promise<Figure[]> {
    const cluster = await bench.startCluster()
    const endpoints = cluster.urls
    const clients = Array.from({ length: CLIENTS }, (_, i) =>
      createClient({
        endpoints: endpoints.map((_one, k) => endpoints[(i + k) % endpoints.length]!),
        name: `bench-overdraft-${i}`,
        preferLeader: false,
      }),
    )
    const times = Math.max(1, Math.round(KILLS / bench.shrink))
    try {
      const state = { stopped: false, worst: 0 }
      const startMs = performance.now()
      const admissions = QUOTAS.map((one) => new Admissions([one], startMs))
      for (const { name, tokens, perMs, burst } of QUOTAS)
        await clients[0]!.setQuota(name, { bandwidths: [{ tokens, perMs, burst }] })
      const loops = clients.flatMap((client) =>
        QUOTAS.map(({ name, burst }, i) => takeGreedily(client, name, burst, admissions[i]!, state)),
      )
      for (let time = 0; time < times; time++) {
        await sleep(EVERY_MS)
        const leader = await cluster.leader()
        const victim = time % 2 === 0 ? leader : cluster.servers.find((one) => one !== leader)!
        await victim.kill()
        victim.respawn()
        await victim.ready()
        bench.progress(
          `kill ${time + 1} of ${times}: ${admissions.map(({ admitted }) => admitted).join(' ')} admitted, ${state.worst} above the bound`,
        )
      }
      state.stopped = true
      await Promise.all(loops)
      const seconds = (performance.now() - startMs) / 1_000
      bench.note(
        `${CLIENTS} library clients in one process take as many tokens as they can for ${Math.round(seconds)} s. Every ${EVERY_MS / 1_000} s a member gets kill -9, alternating between the leader and a follower.`,
      )
      const figures: Figure[] = [
        {
          name: 'tokens above the bound, worst window',
          value: state.worst,
          unit: '',
          target: { sense: 'at most', times: 0, of: 'absolute' },
        },
      ]
      for (const [i, { name, tokens, perMs, burst }] of QUOTAS.entries()) {
        const share = admissions[i]!.admitted / (burst + (tokens / perMs) * seconds * 1_000)
        const target =
          perMs === 1_000 ? { target: { sense: 'at least', times: ADMITTED_AT_LEAST, of: 'absolute' } as const } : {}
        figures.push({ name: `${name}: admitted / bound`, value: share, unit: 'x', ...target })
      }
      return figures
    } finally {
      await Promise.all(clients.map((client) => client.close()))
    }
  },
}
