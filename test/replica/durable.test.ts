/** A real replica on an in-memory disk: acknowledged writes survive a crash, and failed ones are never acknowledged. */
import type { ClientCommand, Reply } from '@leasehold/protocol'
import { ChainVerifier, ERRORS, fencingToken, OFFERED, OK, QUEUED } from '@leasehold/protocol'
import { chainHash } from '@leasehold/server/cli'
import t from '#tap'
import fc from '../support/fast-check.js'
import { Inbox, ReplicaFixture } from '../support/replica-fixture.js'
import { grantOf, tokenOf } from '../support/replies.js'
import { acquire, history, release, renew, request } from './support/commands.js'

async function submit(fixture: ReplicaFixture, command: ClientCommand): Promise<Reply> {
  const { last } = new Inbox().submit(fixture.replica, command)
  await fixture.clock.settle()
  return last
}

async function verifyChain(fixture: ReplicaFixture): Promise<string | null> {
  const check = new ChainVerifier(chainHash)
  for (const event of await history(fixture)) check.add({ ...event, at: new Date(event.wallMs).toISOString() })
  return check.broken === null ? null : `event ${check.broken.seq}: ${check.broken.why}`
}

t.test('after a crash, acknowledged writes survive, fencing tokens increase and the history verifies', async (t) => {
  const fixture = await ReplicaFixture.serving()
  let highest = 0
  const held = new Map<string, number>()
  for (let round = 0; round < 5; round++) {
    for (let i = 0; i < 40; i++) {
      const name = `n/${(round * 7 + i) % 25}`
      const token = held.get(name)
      if (token !== undefined && i % 3 === 0) {
        t.equal((await submit(fixture, release(name, token))).code, OK)
        held.delete(name)
      } else if (token === undefined) {
        const reply = await submit(fixture, acquire(name, `h${i}`))
        t.equal(reply.code, OK)
        t.ok(tokenOf(reply) > highest, 'fencing tokens only increase')
        highest = tokenOf(reply)
        held.set(name, highest)
      }
      if (i % 10 === 0) await fixture.clock.run(90)
    }
    const before = await history(fixture)
    const timeMs = fixture.replica.status.clusterMs
    await fixture.restart()
    t.same((await history(fixture)).slice(0, before.length), before, 'the history is the same')
    t.equal(await verifyChain(fixture), null)
    t.ok(fixture.replica.status.clusterMs >= timeMs, 'cluster time does not go back')
    t.equal(fixture.replica.status.term, round + 2, 'each restart begins a new term')
    for (const [name, token] of held) t.equal(fixture.replica.state.lease(name)?.token, token)
    t.equal(fixture.replica.status.leases, held.size)
  }
  await fixture.close()
  t.same(fixture.fatals, [])
})

t.test('a crash at any disk operation loses no acknowledged grant (generated)', async (t) => {
  await fc.assert(
    fc.asyncProperty(fc.integer({ min: 1, max: 40 }), fc.integer({ min: 1, max: 60 }), async (crashAt, commands) => {
      const fixture = await ReplicaFixture.serving()
      const inbox = new Inbox()
      let steps = 0
      let crashed = false
      fixture.disk.before = () => {
        if (++steps >= crashAt) crashed = true
        if (crashed) throw new Error('the process is gone')
      }
      for (let i = 0; i < commands && !crashed; i++) {
        inbox.submit(fixture.replica, acquire(`n/${i}`, 'h'))
        if (i % 3 === 0) await fixture.clock.run(20)
      }
      await fixture.clock.settle()
      const acknowledged = inbox.replies.map(({ reply }) => tokenOf(reply))
      fixture.disk.before = () => {}
      await fixture.restart()
      const there = new Set(
        fixture.replica.state.list({ prefix: 'n/', after: null, limit: 1_000 }).leases.map(({ token }) => token),
      )
      for (const token of acknowledged) if (!there.has(fencingToken(token))) return false
      return (await verifyChain(fixture)) === null
    }),
    { numRuns: 60 },
  )
  t.pass()
})

t.test('a reply waits for the commit of its own batch, which began after it was submitted', async (t) => {
  const fixture = await ReplicaFixture.serving()
  await fixture.clock.run(500)
  const began: number[] = []
  let open: (() => void) | null = null
  let order = 0
  fixture.disk.before = (step) => {
    if (step.kind !== 'commit') return
    began.push(++order)
    return new Promise<void>((resolve) => {
      open = resolve
    })
  }
  const inbox = new Inbox()
  const submitted = ++order
  inbox.submit(fixture.replica, acquire('a', 'h'))
  await fixture.clock.settle()
  t.same(inbox.replies, [], 'held at the commit: no reply')
  const early = began[0]!
  t.ok(early > submitted)
  const late = ++order
  inbox.submit(fixture.replica, acquire('b', 'h'))
  await fixture.clock.settle()
  t.equal(began.length, 1, 'one flush at a time')
  open!()
  await fixture.clock.settle()
  t.equal(inbox.replies.length, 1, 'a commit that began earlier does not cover the late command')
  t.ok(began[1]! > late)
  open!()
  await fixture.clock.settle()
  t.equal(inbox.replies.length, 2)
  fixture.disk.before = () => {}
  open!()
  await fixture.close()
})

t.test('a failed commit is fatal, and no reply is sent', async (t) => {
  const fixture = await ReplicaFixture.serving()
  fixture.disk.before = (step) => {
    if (step.kind === 'commit') throw new Error('EIO')
  }
  const inbox = new Inbox()
  inbox.submit(fixture.replica, acquire('a', 'h'))
  await fixture.clock.settle()
  inbox.submit(fixture.replica, acquire('b', 'h'))
  await fixture.clock.run(2_000)
  t.match(fixture.fatals, [{ message: 'EIO' }])
  t.same(inbox.replies, [])
  fixture.disk.before = () => {}
  await fixture.restart()
  t.equal(fixture.replica.state.lease('a'), null)
})

t.test('a retry after a crash returns the original outcome', async (t) => {
  const fixture = await ReplicaFixture.serving()
  const first = await submit(fixture, acquire('a', 'h', { request: request(1) }))
  await fixture.restart()
  const again = await submit(fixture, acquire('a', 'h', { request: request(1) }))
  t.same([again.code, tokenOf(again), grantOf(again).replayed], [OK, tokenOf(first), true])
})

t.test('waiters survive a crash: one that retries keeps its place, and one that does not expires', async (t) => {
  const fixture = await ReplicaFixture.serving()
  const token = tokenOf(await submit(fixture, acquire('a', 'h')))
  const wait = { waitMs: 3_600_000 }
  const before = new Inbox()
  before.submit(fixture.replica, acquire('a', 'gone', { ...wait, request: request(1) }))
  before.submit(fixture.replica, acquire('a', 'back', { ...wait, request: request(2) }))
  await fixture.clock.run(5)
  t.same(
    before.replies.map(({ reply }) => reply.code),
    [QUEUED, QUEUED],
  )
  await fixture.restart()
  t.equal(fixture.replica.status.waiters, 2)
  await fixture.clock.run(2_000)
  const after = new Inbox()
  const { last } = after.submit(fixture.replica, acquire('a', 'back', { ...wait, request: request(2) }), 2)
  await fixture.clock.run(6_000)
  t.equal(fixture.replica.status.waiters, 1, 'the other one was kept 5 s')
  await submit(fixture, release('a', token))
  const offer = await last
  t.equal(offer.code, OFFERED)
  t.equal((await submit(fixture, renew('a', tokenOf(offer)))).code, OK)
  t.equal(before.replies.length, 2, 'the lost connection received nothing more')
})

t.test('a lease is extended by the length of an outage, and then expires', async (t) => {
  const fixture = await ReplicaFixture.serving()
  await fixture.clock.run(1_500)
  await submit(fixture, acquire('a', 'h', { ttlMs: 2_000 }))
  await fixture.clock.run(1_000)
  await fixture.crash()
  fixture.clock.stall(60_000)
  await fixture.start()
  t.equal(fixture.replica.state.lease('a')?.holder, 'h', 'the outage itself expires nothing')
  await fixture.clock.run(4_000)
  t.equal(
    fixture.replica.state.lease('a'),
    null,
    'after the remaining TTL, one time entry and the post-election freeze',
  )
})

t.test('the event feed matches the stored history under load', async (t) => {
  const fixture = await ReplicaFixture.serving()
  await fixture.clock.run(1_500)
  const fed: number[] = []
  fixture.replica.subscribe({ events: (events) => fed.push(...events.map(({ seq }) => seq)) })
  const from = fixture.replica.history.last
  const inbox = new Inbox()
  for (let i = 0; i < 300; i++) {
    inbox.submit(fixture.replica, acquire(`n/${i % 20}`, `h${i}`, { ttlMs: 100 }))
    if (i % 4 === 0) await fixture.clock.run(13)
  }
  await fixture.clock.run(2_000)
  const stored = (await history(fixture)).map(({ seq }) => seq).filter((seq) => seq > from)
  t.ok(stored.length > 200)
  t.same(fed, stored)
})

t.test('a shutdown under load completes accepted commands and rejects new ones', async (t) => {
  const fixture = await ReplicaFixture.serving()
  const inbox = new Inbox()
  const submitted = Array.from({ length: 500 }, (_, i) => inbox.submit(fixture.replica, acquire(`n/${i}`, 'h')))
  const closing = fixture.replica.close()
  const rejected = inbox.submit(fixture.replica, acquire('late', 'h'))
  await fixture.clock.settle()
  await closing
  const replies = await Promise.all(submitted.map(({ last }) => last))
  t.ok(replies.every((reply) => reply.code === OK))
  t.equal((await rejected.last).code, ERRORS.SHUTTING_DOWN.wire)
  await fixture.start()
  t.equal(fixture.replica.status.leases, 500)
  t.equal(fixture.replica.status.appliedIndex, fixture.replica.status.lastIndex)
  t.equal(await verifyChain(fixture), null)
  await fixture.close()
})

t.test('12,000 leases that expire together are swept over several entries', async (t) => {
  const fixture = await ReplicaFixture.serving()
  await fixture.clock.run(1_500)
  const inbox = new Inbox()
  for (let i = 0; i < 12_000; i++) fixture.replica.submit(acquire(`n/${i}`, 'h', { ttlMs: 5_000 }), inbox, i, 1, 1e12)
  await fixture.clock.settle()
  // The last batch is small, so it lingers after the replies to the previous one.
  await fixture.clock.run(1)
  t.equal(fixture.replica.status.leases, 12_000)
  await fixture.clock.run(5_399)
  t.equal(fixture.replica.status.leases, 0)
  await fixture.close()
})
