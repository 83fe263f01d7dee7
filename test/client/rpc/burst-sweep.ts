/** Runs bursts of calls against members that limit admission and may pause. Shared by the quick and the long test. */
import type { Client } from '@leasehold/client'
import { OP } from '@leasehold/protocol'
import { error, type FakeMember, type Received } from '../support/fake.js'
import { FakeCluster } from '../support/fake-cluster.js'

const ROUND_TRIP_MS = 10

/**
 * Makes the member execute up to `limit` requests per round trip and reject the rest immediately. Renewals and releases
 * are always admitted.
 */
export function admitUpTo(cluster: FakeCluster, member: FakeMember, limit: number): void {
  let batch: Received[] = []
  const commit = () => {
    const requests = batch
    batch = []
    for (const connection of new Set(requests.map((request) => request.connection))) {
      const replies = requests
        .filter((request) => request.connection === connection)
        .map((request) => {
          const [code, ...fields] = cluster.state.execute(request)
          return [request.id, request.attempt, code, fields] as const
        })
      connection.reply(...replies)
    }
  }
  member.answer = (request) => {
    const vital = request.op === OP.renew || request.op === OP.release
    if (batch.length >= limit && !vital) return error('OVERLOADED', 'busy', 100)
    if (batch.push(request) === 1) cluster.time.after(ROUND_TRIP_MS, commit)
    return null
  }
}

/** Resolves to the error codes of `count` concurrent calls. */
export async function failuresOf(cluster: FakeCluster, count: number, call: (i: number) => Promise<unknown>) {
  const calls = Array.from({ length: count }, (_, i) =>
    call(i).then(
      () => null,
      ({ code }) => String(code),
    ),
  )
  return (await cluster.time.until(Promise.all(calls))).filter((code) => code !== null)
}

interface Layout {
  readonly members: number
  readonly balanced?: boolean
  /** Which members fail during the pause, relative to the one the client is connected to. */
  readonly bad: 'own' | 'other' | 'all'
  readonly how: 'frozen' | 'no quorum'
}

export const LAYOUTS: readonly Layout[] = (['frozen', 'no quorum'] as const).flatMap((how) => [
  { members: 1, bad: 'all', how },
  ...(['own', 'other', 'all'] as const).map((bad) => ({ members: 3, bad, how })),
  ...(['own', 'all'] as const).map((bad) => ({ members: 3, balanced: true, bad, how })),
])

/** Runs one burst under the default timeout of 10 s. Returns a description of the violations, or null. */
export async function burstDuringPause(layout: Layout, count: number, pauseMs: number): Promise<string | null> {
  const cluster = new FakeCluster(layout.members, count + pauseMs)
  const client: Client = cluster.client(layout.balanced ? { endpoints: [FakeCluster.BALANCER] } : {})
  await cluster.time.until(client.ready())
  const serve = (member: FakeMember) => admitUpTo(cluster, member, 1_000)
  cluster.members.forEach(serve)
  const bad = { own: [cluster.used], other: cluster.unused.slice(0, 1), all: cluster.members }[layout.bad]
  for (const member of bad) layout.how === 'frozen' ? member.freeze() : member.refuse('NO_QUORUM')
  cluster.time.after(pauseMs, () => {
    for (const member of bad) layout.how === 'frozen' ? member.freeze(false) : serve(member)
  })
  const startMs = cluster.time.nowMs
  const failures = await failuresOf(cluster, count, (i) => client.acquire(`item/${i}`, { ttl: '1m' }))
  const tookMs = cluster.time.nowMs - startMs
  const { attempts } = client.stats()
  const { executed } = cluster.state
  await cluster.time.until(client.close({ release: false }))
  // Each new connection repeats at most one window; a pause sees about two connections a second.
  const attemptsMax = 2 * count + (4 + (3 * pauseMs) / 1_000) * Math.min(count, 4_096) + 20
  const violations = [
    failures.length > 0 && `${failures.length} failed with ${[...new Set(failures)]}`,
    executed.length > count && 'a call was executed twice',
    attempts > attemptsMax && `${attempts} attempts`,
    layout.bad !== 'all' && tookMs > 3_000 && `one bad member cost ${tookMs} ms`,
  ].filter(Boolean)
  return violations.length === 0 ? null : `${JSON.stringify({ ...layout, count, pauseMs })}: ${violations.join('; ')}`
}

export async function sweep(counts: readonly number[], pausesMs: readonly number[]): Promise<string[]> {
  const violations: (string | null)[] = []
  for (const layout of LAYOUTS)
    for (const count of counts)
      for (const pauseMs of pausesMs) violations.push(await burstDuringPause(layout, count, pauseMs))
  return violations.filter((violation) => violation !== null)
}
