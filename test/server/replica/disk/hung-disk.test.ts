/** A member whose disk hangs answers every request within two seconds, so that clients can move to another member. */
import { ERRORS, OK, ProtocolError, QUEUED, type Reply } from '@leasehold/protocol'
import type { MemoryDisk } from '@leasehold/server/storage'
import t from '#tap'
import { startStandalone } from '../../../support/memory-cluster.js'
import type { MemoryMember } from '../../../support/memory-member.js'
import { tokenOf } from '../../../support/replies.js'
import { startCluster } from '../support/cluster.js'
import { acquire, request } from '../support/commands.js'

/** Hangs the disk until the returned function is called. */
function hang({ disk }: { readonly disk: MemoryDisk }): () => void {
  const held: (() => void)[] = []
  disk.before = () => new Promise<void>((resolve) => void held.push(resolve))
  return () => {
    disk.before = () => {}
    for (const go of held) go()
  }
}

/** The outcome of a read barrier: null, or an error code. */
const read = (member: Pick<MemoryMember, 'replica'>) =>
  member.replica.readBarrier().then(
    () => null,
    (error) => (error instanceof ProtocolError ? error.code : String(error)),
  )

for (const role of ['leader', 'follower'] as const) {
  t.test(`a ${role} whose disk hangs answers writes, queued acquires and reads within 2 s`, async (t) => {
    const cluster = await startCluster(3)
    t.equal((await cluster.leader.call(acquire('held'))).code, OK)
    const stuck = role === 'leader' ? cluster.leader : cluster.followers[0]
    const waiting = stuck.submit(acquire('held', 'w', { waitMs: 600_000, request: request(1) }))
    t.equal((await cluster.until(waiting.first)).code, QUEUED)
    const resume = hang(stuck)
    const [change, another] = [stuck.submit(acquire('a')), stuck.submit(acquire('b'))]
    const reads: (string | null)[] = []
    // A steady stream of reads must not prevent the election of a new leader.
    for (let ms = 0; ms < 2_000; ms += 50) {
      void read(stuck).then((outcome) => reads.push(outcome))
      await cluster.advance(50)
    }
    const codes = new Map(stuck.inbox.replies.map(({ id, reply }) => [id, reply.code]))
    for (const { id } of [change, another, waiting]) {
      t.ok([ERRORS.OUTCOME_UNKNOWN.wire, ERRORS.NO_QUORUM.wire].includes(codes.get(id)!), `${id}: ${codes.get(id)}`)
    }
    t.ok(reads.length > 0, `${reads.length} reads have an answer`)
    const late = stuck.submit(acquire('late'))
    await cluster.advance(1)
    t.equal(stuck.inbox.replies.find(({ id }) => id === late.id)?.reply.code, ERRORS.NO_QUORUM.wire, 'at once')
    await cluster.advance(2_000)
    t.equal(reads.length, 40, 'all of them')

    const other = cluster.running.find((member) => member !== stuck)!
    t.equal((await other.call(acquire('c'))).code, OK, 'the other members keep serving')
    t.not(cluster.leader, stuck)
    const again = other.submit(acquire('held', 'w', { waitMs: 600_000, request: request(1) }), 2)
    t.equal((await cluster.until(again.first)).code, QUEUED)
    t.equal(other.replica.status.waiters, 1, 'the waiter has kept its place')
    resume()
    await cluster.ready()
    await cluster.close()
  })
}

t.test('when the disk recovers, the member serves again and nothing was executed twice', async (t) => {
  const cluster = await startCluster(3)
  const stuck = cluster.leader
  const resume = hang(stuck)
  const doubtful = stuck.submit(acquire('a', 'h', { request: request(1) }))
  t.equal((await cluster.until(doubtful.last)).code, ERRORS.OUTCOME_UNKNOWN.wire)
  const other = cluster.running.find((member) => member !== stuck)!
  const repeated: Reply = await other.call(acquire('a', 'h', { request: request(1) }))
  t.equal(repeated.code, OK)
  resume()
  await cluster.ready()
  t.same(await cluster.until(read(stuck)), null)
  t.equal((await stuck.call(acquire('b'))).code, OK)
  t.equal(stuck.replica.state.lease('a')?.token, tokenOf(repeated), 'one grant')
  t.equal(stuck.replica.inFlight, 0)
  await cluster.close()
  t.same(cluster.fatals, [])
})

t.test('a single server whose disk hangs keeps serving reads, and fails writes within 2 s', async (t) => {
  const member = await startStandalone()
  const resume = hang(member)
  const codes: number[] = []
  const to = { reply: (_id: number, _attempt: number, code: number) => codes.push(code), flush: () => {} }
  member.replica.submit(acquire('a'), to, 1, 1, Number.POSITIVE_INFINITY)
  await member.cluster.time.advance(10)
  member.replica.submit(acquire('b'), to, 2, 1, Number.POSITIVE_INFINITY)
  await member.cluster.time.advance(1_900)
  t.same(codes, [ERRORS.OUTCOME_UNKNOWN.wire, ERRORS.NO_QUORUM.wire], 'the sealed batch, then the open one')
  const reading = read(member)
  await member.cluster.time.advance(100)
  t.equal(await reading, null)
  resume()
  await member.cluster.time.advance(200)
  member.replica.submit(acquire('c'), to, 3, 1, Number.POSITIVE_INFINITY)
  await member.cluster.time.advance(100)
  t.equal(codes[2], OK)
  await member.stop()
})
