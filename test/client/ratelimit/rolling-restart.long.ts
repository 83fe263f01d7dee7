/** With its default options, the middleware responds with no 503 while each member is restarted, the leader included. */
import { type Client, createClient, type QuotaSpecInput } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import { TestMachine } from '@leasehold/client/testing'
import t from '#tap'
import { EtcdModel } from '../../server/log/external/model/index.js'
import { etcdEngine } from '../../server/log/external/support/engines.js'
import { MemoryCluster, type MemoryClusterOptions, virtualNetwork } from '../../support/memory-cluster.js'
import { type MemoryMember, raftEngine } from '../../support/memory-member.js'
import { SEED } from '../../support/seed.js'

const QUOTAS: Record<string, QuotaSpecInput> = {
  shared: { bandwidths: ['10000/s'] },
  keyed: { perKey: true, bandwidths: ['10000/d'] },
  billed: { perKey: true, bandwidths: ['10000/s'], allowances: ['1000000/month'] },
}
/** The mean time between one client's requests. An idle client has no tokens on hand, and no connection after a restart. */
const PAUSES_MS = [40, 200, 2_000]
const REQUEST = new Request('http://api.test/')
const WRITE_MS = 3
/** A file with a million per-key buckets takes longer to write than a request waits. */
const KEY_FILE_MS = 400
/** A member that stops first finishes its requests in flight, and one of them may be slow. */
const DRAIN_MS = 300
/** A member that starts on the leader's machine can keep it from running. After this long, it must confirm its role. */
const STALL_MS = 150

async function start(engineName: 'Raft' | 'etcd'): Promise<MemoryCluster> {
  const engine: MemoryClusterOptions['engine'] = (ports, member) => {
    if (engineName === 'Raft') return raftEngine(3)(ports, member)
    const client = etcd.connect({ name: member.name, nodes: [etcd], deliver: (task) => ports.clock.run(task) })
    return etcdEngine(ports, client, { prefix: '/leasehold/' })
  }
  const cluster = new MemoryCluster({ engine, serve: true, seed: SEED }, virtualNetwork)
  const etcd = new EtcdModel({ timers: cluster.time, random: cluster.random })
  await cluster.start(3)
  for (const { disk, clients } of cluster.members) {
    clients.latencyMs = () => 1
    disk.before = (step) => {
      const isKeyFile = step.kind === 'replace' && step.name.startsWith('keys-')
      return new Promise((resolve) => cluster.time.after(isKeyFile ? KEY_FILE_MS : WRITE_MS, resolve))
    }
  }
  return cluster
}

const isReady = ({ up, replica, services }: MemoryMember): boolean => up && replica.ready && !services.quotas.awaitsKeys

/** A client whose only endpoint passes each connection to any member that was ready, even if it is now stopping. */
function behindBalancer(cluster: MemoryCluster, listed: ReadonlySet<MemoryMember>): Client {
  const machine = new TestMachine(cluster.time)
  let turn = Math.floor(3 * cluster.random.next())
  return createClient(
    { endpoints: ['http://balancer.test'] },
    {
      clocks: machine.clocks(),
      dial: (url, events) => {
        const member = [...listed][turn++ % listed.size]!
        const acceptor = () => member.front && { machine: member.clock, accept: member.front.accept }
        return member.clients.dialler(machine, acceptor)(url, events)
      },
      randomBytes: (count) => cluster.random.bytes(count),
    },
  )
}

/** Returns the number of requests, and a description of each that did not pass. */
async function restartAll(cluster: MemoryCluster, balanced: boolean) {
  const listed = new Set(cluster.members)
  const admin = cluster.client()
  for (const [name, spec] of Object.entries(QUOTAS)) await cluster.until(admin.setQuota(name, spec))
  const failures: string[] = []
  let [phase, requests, isOver] = ['before', 0, false]
  const clients = Object.entries(QUOTAS).flatMap(([name, { perKey }]) =>
    PAUSES_MS.map((pauseMs) => {
      const client = balanced ? behindBalancer(cluster, listed) : cluster.client()
      const route = rateLimitFetch(client, name, perKey ? { key: () => 'acme' } : {})(() => new Response())
      const send = async () => {
        if (isOver) return
        cluster.time.after(2 * pauseMs * cluster.random.next(), send)
        const sentIn = phase
        requests++
        const { status } = await route(REQUEST)
        if (status !== 200) failures.push(`${status} from ${name}, every ${pauseMs} ms, ${sentIn}`)
      }
      void send()
      return client
    }),
  )
  const [leader, ...followers] = [cluster.leader, ...cluster.followers]
  for (const member of [followers[0], leader, followers[1]]) {
    await cluster.advance(200 + 500 * cluster.random.next())
    phase = `${member.replica.leads ? 'the leader' : 'a follower'} stops`
    member.front!.intake.drain()
    member.front!.sessions.drain()
    await cluster.advance(DRAIN_MS)
    await member.stop()
    listed.delete(member)
    await cluster.advance(200)
    phase = 'a member starts'
    await member.start()
    await cluster.waitFor('the member is ready', () => isReady(member))
    listed.add(member)
  }
  isOver = true
  await cluster.advance(500)
  for (const client of clients) await cluster.until(client.close())
  await cluster.close()
  return { requests, failures }
}

for (const [engine, balanced] of [
  ['Raft', false],
  ['Raft', true],
  ['etcd', false],
] as const) {
  t.test(`on ${engine}, with ${balanced ? 'one endpoint' : 'three endpoints'}`, async (t) => {
    const { requests, failures } = await restartAll(await start(engine), balanced)
    t.ok(requests > 300, `${requests} requests`)
    t.strictSame(failures, [], `seed ${SEED}`)
  })
}

for (const engine of ['Raft', 'etcd'] as const) {
  t.test(`on ${engine}, a follower's takes wait for a stalled leader, but not for a resend`, async (t) => {
    const cluster = await start(engine)
    t.teardown(() => cluster.close())
    const client = cluster.client({}, [cluster.followers[0]])
    for (const name of ['keyed', 'billed']) {
      await cluster.until(client.setQuota(name, QUOTAS[name]!))
      await cluster.until(client.admit(name, 'acme'))
      const route = rateLimitFetch(client, name, { key: () => 'acme' })(() => new Response())
      for (const sentAfterMs of [60, 90, 120, 145]) {
        await cluster.advance(500)
        cluster.leader.clock.stall(STALL_MS)
        await cluster.advance(sentAfterMs)
        t.equal((await cluster.until(route(REQUEST))).status, 200, `${name} after ${sentAfterMs} ms, seed ${SEED}`)
      }
    }
    await cluster.advance(500)
    t.match(await cluster.until(client.admit('keyed', 'acme')), { remaining: 9_994 }, 'each take is charged once')
  })
}
