/** A three-member cluster behaves like one server, whichever member receives a request and whichever one fails. */
import { ERRORS, OFFERED, OK, QUEUED, type Reply } from '@leasehold/protocol'
import { FORWARD } from '@leasehold/server/log'
import { CHANNEL } from '@leasehold/server/ports'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import { decodeForward } from '#server/log/messages.js'
import t from '#tap'
import { scaled } from '../../support/effort.js'
import { tokenOf } from '../../support/replies.js'
import { startCluster } from './support/cluster.js'
import { acquire, assertSameHistory, release, renew, request } from './support/commands.js'

t.test('a command sent to any member is executed and visible on all members', async (t) => {
  const cluster = await startCluster(3)
  for (const member of cluster.members) {
    const reply = await member.call(acquire(`of/${member.name}`))
    t.equal(reply.code, OK, member.name)
  }
  for (const member of cluster.members) {
    await cluster.until(member.replica.readBarrier())
    t.equal(member.replica.status.leases, 3)
    t.match(member.replica.status, { leader: cluster.leader.name, term: cluster.leader.replica.status.term })
  }
  await assertSameHistory(t, cluster)
  await cluster.close()
})

t.test('an acquire through a follower takes two round trips and a sync, without waiting for a tick', async (t) => {
  const cluster = await startCluster(3)
  for (const member of [cluster.leader, ...cluster.followers]) {
    const beganMs = cluster.clock.monotonicMs()
    const { last } = member.submit(acquire(`of/${member.name}`))
    let ms = 0
    last.then(() => (ms = cluster.clock.monotonicMs() - beganMs))
    await cluster.advance(60)
    t.ok(ms > 0 && ms <= 3, `${ms} ms`)
  }
  await cluster.close()
})

t.test(
  'when the leader is killed under load, every command is answered and each grant executes exactly once',
  async (t) => {
    for (let seed = 1; seed <= scaled(12); seed++) {
      const cluster = await startCluster(3, seed)
      const survivors = cluster.followers
      const victim = cluster.leader
      const submitted: { name: string; last: Promise<Reply> }[] = []
      for (let i = 0; i < 240; i++) {
        const member = survivors[i % 2]!
        const name = `n/${i}`
        submitted.push({ name, last: member.submit(acquire(name, `h${i}`)).last })
        if (i % 8 === 7) await cluster.advance(0.3)
        if (i === 80 + seed * 7) victim.kill()
      }
      const killedMs = cluster.clock.monotonicMs()
      const replies = await cluster.until(Promise.all(submitted.map(({ last }) => last)))
      t.ok(cluster.clock.monotonicMs() - killedMs < 1_000, 'service is back within a second')
      const granted = new Set(submitted.filter((_, i) => replies[i]!.code === OK).map(({ name }) => name))
      const rejected = replies.filter(({ code }) => code !== OK)
      t.ok(rejected.every(({ code }) => code === ERRORS.NO_QUORUM.wire || code === ERRORS.OVERLOADED.wire))
      await victim.start()
      await cluster.ready()
      const events = (await assertSameHistory(t, cluster)).filter(({ type }) => type === 'granted')
      t.equal(events.length, granted.size, `seed ${seed}: each grant once, ${rejected.length} rejected`)
      t.same(new Set(events.map(({ name }) => name)), granted)
      await cluster.close()
    }
  },
)

t.test('failing links neither lose nor duplicate commands', async (t) => {
  for (let seed = 1; seed <= scaled(12); seed++) {
    const cluster = await startCluster(3, seed)
    let sent = 0
    cluster.network.before = ({ channel, bytes }) => {
      if (channel !== CHANNEL.forward || decodeForward(bytes).kind !== FORWARD.batch) return true
      sent++
      return (sent * (seed + 7) * 2_654_435_761) % 97 > 20
    }
    const submitted: Promise<Reply>[] = []
    for (let i = 0; i < 300; i++) {
      submitted.push(cluster.members[i % 3]!.submit(acquire(`n/${i}`)).last)
      if (i % 5 === 0) await cluster.advance(1)
    }
    const replies = await cluster.until(Promise.all(submitted))
    t.ok(sent > 20, 'batches were lost')
    cluster.network.before = () => true
    t.equal(replies.filter(({ code }) => code === OK).length, 300)
    const events = (await assertSameHistory(t, cluster)).filter(({ type }) => type === 'granted')
    t.equal(events.length, 300)
    await cluster.close()
  }
})

t.test('a command that expires without a leader gets NO_QUORUM, not OVERLOADED', async (t) => {
  const cluster = await startCluster(3)
  const [survivor, other] = cluster.followers
  cluster.leader.kill()
  other!.kill()
  const { last } = survivor!.submit(acquire('n'), 1, survivor!.clock.monotonicMs() + 1_000)
  t.equal((await cluster.until(last)).code, ERRORS.NO_QUORUM.wire)
  await cluster.close()
})

t.test('a partitioned leader serves no stale reads and fails its pending writes', async (t) => {
  const cluster = await startCluster(3)
  const old = cluster.leader
  const token = tokenOf(await old.call(acquire('a')))
  for (const other of cluster.followers) cluster.network.cut(old.peer, other.peer, false)
  const stuck = old.submit(acquire('stuck', 'h2'))
  await cluster.advance(1_500)
  const fresh = cluster.running.filter((member) => member !== old && member.replica.status.role === 'leader')[0]!
  t.ok(fresh, 'there is a new leader')
  t.equal((await fresh.call(release('a', token))).code, OK)
  t.ok(old.replica.state.lease('a'), 'the old leader has stale state')
  await t.rejects(cluster.until(old.replica.readBarrier()), { code: 'NO_QUORUM' }, 'its read barrier fails')
  t.equal(old.replica.ready, false)
  t.equal((await old.call(acquire('b'))).code, ERRORS.NO_QUORUM.wire)
  cluster.network.heal()
  await cluster.ready()
  await cluster.until(old.replica.readBarrier())
  t.equal(old.replica.state.lease('a'), null)
  t.equal((await cluster.until(stuck.last)).code, ERRORS.OUTCOME_UNKNOWN.wire)
  const events = await assertSameHistory(t, cluster)
  t.equal(events.filter(({ name, type }) => name === 'stuck' && type === 'granted').length, 0, 'it is not sent again')
  await cluster.close()
})

t.test('across failovers, cluster time never runs ahead of real time or goes backward', async (t) => {
  const cluster = await startCluster(3)
  await cluster.leader.call(acquire('a', 'h', { ttlMs: 600_000 }))
  const beganMs = cluster.clock.monotonicMs()
  const base = cluster.leader.replica.status.clusterMs
  let last = 0
  for (let round = 0; round < 8; round++) {
    await cluster.advance(700)
    const { leader } = cluster
    if (round % 2 === 0) leader.kill()
    else {
      leader.clock.stall(900)
      await cluster.advance(900)
    }
    await cluster.advance(900)
    for (const member of cluster.running) {
      const timeMs = member.replica.status.clusterMs
      t.ok(timeMs - base <= cluster.clock.monotonicMs() - beganMs, 'no faster than real time')
    }
    const now = cluster.leader.replica.status.clusterMs
    t.ok(now >= last)
    last = now
    if (!leader.up) await leader.start()
    await cluster.ready()
  }
  t.ok(last - base > 5_000, `${last - base} ms of cluster time in ${cluster.clock.monotonicMs() - beganMs}`)
  await cluster.close()
})

t.test('a retry on another member takes over a waiter and receives its offer', async (t) => {
  const cluster = await startCluster(3)
  const [one, two] = cluster.followers
  const token = tokenOf(await cluster.leader.call(acquire('a')))
  const wait = { waitMs: 60_000, request: request(1) }
  const first = one.submit(acquire('a', 'w', wait))
  t.equal((await cluster.until(first.first)).code, QUEUED)
  const second = two.submit(acquire('a', 'w', wait), 2)
  t.equal((await cluster.until(second.first)).code, QUEUED)
  one.replica.detach(one.inbox)
  await cluster.advance(8_000)
  t.equal(cluster.leader.replica.status.waiters, 1, 'it is not lost with its old connection')
  t.equal((await cluster.leader.call(release('a', token))).code, OK)
  const offer = await cluster.until(second.last)
  t.equal(offer.code, OFFERED)
  t.equal((await two.call(renew('a', tokenOf(offer)))).code, OK)
  await cluster.close()
})

t.test('waiters of a killed member are kept, and expire after it restarts', async (t) => {
  const cluster = await startCluster(3)
  const [one] = cluster.followers
  await cluster.leader.call(acquire('a'))
  t.equal((await cluster.until(one.submit(acquire('a', 'w', { waitMs: 600_000 })).first)).code, QUEUED)
  one.kill()
  await cluster.advance(1_000)
  t.equal(cluster.leader.replica.status.waiters, 1)
  await one.start()
  await cluster.advance(7_000)
  t.equal(cluster.leader.replica.status.waiters, 0)
  await cluster.close()
})

t.test('a leader whose disk hangs is replaced, and the cluster keeps serving', async (t) => {
  const cluster = await startCluster(3)
  const old = cluster.leader
  old.disk.before = () => new Promise(() => {})
  const stuck = old.submit(acquire('stuck'))
  await cluster.advance(2_500)
  const fresh = cluster.running.find((member) => member !== old && member.replica.status.role === 'leader')
  t.ok(fresh, 'there is a new leader')
  t.equal((await fresh!.call(acquire('b'))).code, OK)
  t.equal(old.replica.ready, false)
  old.kill()
  old.disk.before = () => {}
  await old.start()
  await cluster.ready()
  void stuck
  await assertSameHistory(t, cluster)
  await cluster.close()
})

t.test('a leader transfers leadership at shutdown, and no request fails', async (t) => {
  const cluster = await startCluster(3)
  const old = cluster.leader
  const own = Array.from({ length: 100 }, (_, i) => old.submit(acquire(`own/${i}`)).last)
  const closing = old.replica.close()
  const others = cluster.followers.map((member) => member.submit(acquire(`of/${member.name}`)).last)
  const beganMs = cluster.clock.monotonicMs()
  for (const reply of await cluster.until(Promise.all([...own, ...others]))) t.equal(reply.code, OK)
  t.ok(cluster.clock.monotonicMs() - beganMs < 300)
  old.state = 'stopped'
  await cluster.until(closing)
  t.ok(cluster.clock.monotonicMs() - beganMs < REPLICA_LIMITS.closeMsMax)
  t.not(cluster.leader, old)
  await cluster.close()
})

t.test(
  'without a quorum nothing is acknowledged, and a write that may have executed gets OUTCOME_UNKNOWN',
  async (t) => {
    const cluster = await startCluster(3)
    const { leader } = cluster
    for (const member of cluster.followers) member.kill()
    const doubtful = acquire('doubtful', 'h', { request: request(1) })
    leader.submit(doubtful)
    await cluster.advance(3_000)
    t.same(
      leader.inbox.replies.map(({ reply }) => reply.code),
      [ERRORS.OUTCOME_UNKNOWN.wire],
    )
    t.equal((await leader.call(acquire('late'))).code, ERRORS.NO_QUORUM.wire)
    for (const member of cluster.members) if (!member.up) await member.start()
    await cluster.ready()
    t.equal((await leader.call(doubtful)).code, OK)
    await cluster.close()
  },
)

t.test('a removed member rejects commands, and never reports an executed one as not executed', async (t) => {
  const cluster = await startCluster(3)
  const [removed] = cluster.followers
  const { leader } = cluster
  const change = leader.replica.changeMembers({ kind: 'remove', member: removed.name })
  const last = removed.submit(acquire('last')).last
  await cluster.until(change)
  const reply = await cluster.until(last)
  t.ok([OK, ERRORS.OUTCOME_UNKNOWN.wire, ERRORS.NO_QUORUM.wire].includes(reply.code), `${reply.code}`)
  await cluster.advance(3_000)
  const executed = leader.replica.state.lease('last') !== null
  if (executed) t.not(reply.code, ERRORS.NO_QUORUM.wire)
  t.equal(removed.replica.ready, false)
  t.equal((await removed.call(acquire('later'))).code, ERRORS.NO_QUORUM.wire)
  t.equal((await leader.call(acquire('later'))).code, OK)
  await cluster.close()
})

t.test('a write is acknowledged only once it is durable on a majority', async (t) => {
  const cluster = await startCluster(3)
  const [slow, dead] = cluster.followers
  dead.kill()
  let release = () => {}
  slow.disk.before = ({ kind }) => (kind === 'commit' ? new Promise<void>((resolve) => (release = resolve)) : undefined)
  const submitted = cluster.leader.submit(acquire('a'))
  await cluster.advance(200)
  t.equal(cluster.leader.inbox.replies.length, 0, 'a follower that has not synced does not count')
  slow.disk.before = () => {}
  release()
  t.equal((await cluster.until(submitted.last)).code, OK)
  await cluster.close()
})

t.test('cluster time stops without a leader and resumes from the end of the log', async (t) => {
  const cluster = await startCluster(3)
  await cluster.leader.call(acquire('a'))
  await cluster.advance(2_000)
  for (const member of cluster.members) member.kill()
  const before = cluster.clock.monotonicMs()
  await cluster.advance(60_000)
  for (const member of cluster.members) await member.start()
  await cluster.ready()
  t.ok(cluster.clock.monotonicMs() - before > 60_000)
  await cluster.until(cluster.leader.replica.readBarrier())
  t.ok(cluster.leader.replica.status.clusterMs < 5_000, `${cluster.leader.replica.status.clusterMs} ms`)
  t.ok(cluster.leader.replica.state.lease('a'))
  await cluster.close()
})
