/**
 * A member with a backlog of WebSocket upgrades notifies queued clients. They must wait, because redialing would keep
 * the backlog from draining.
 */
import { createClient } from '@leasehold/client'
import { TestMachine, TestTime } from '@leasehold/client/testing'
import { LINE_WORD_MS } from '@leasehold/protocol'
import t from '#tap'

/** Creates a client whose members accept connections but never complete the handshake. */
function setUpSilentMembers(count: number) {
  const time = new TestTime()
  const machine = new TestMachine(time)
  const sendQueueNotice: (() => void)[] = []
  const acceptConnection: (() => void)[] = []
  /** Indexes of the sockets that the client terminated. */
  const dropped: number[] = []
  const client = createClient(
    { endpoints: Array.from({ length: count }, (_, i) => `http://m${i}.test`), name: 'billing', timeout: '2m' },
    {
      clocks: machine.clocks(),
      dial: (_url, events) => {
        const at = sendQueueNotice.length
        sendQueueNotice.push(() => events.inLine?.())
        acceptConnection.push(() => events.reached?.())
        return { send() {}, ping() {}, close() {}, terminate: () => void dropped.push(at), hold() {} }
      },
      randomBytes: (bytes) => new Uint8Array(bytes),
    },
  )
  client.ready().catch(() => {})
  return { time, machine, sendQueueNotice, acceptConnection, dropped, client }
}

t.test('a queued client waits for as long as it receives queue notices', async (t) => {
  const { time, sendQueueNotice, client } = setUpSilentMembers(1)
  await time.advance(2_900)
  sendQueueNotice[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(sendQueueNotice.length, 1)
  sendQueueNotice[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(sendQueueNotice.length, 1)
  await time.advance(20)
  t.equal(sendQueueNotice.length, 2, 'the client redials when the notices stop')
  await time.until(client.close())
})

t.test('the client keeps waiting on an accepted connection if there is no other endpoint', async (t) => {
  for (const [count, dials] of [
    [1, 4],
    [2, 5],
  ] as const) {
    const { time, acceptConnection, sendQueueNotice, dropped, client } = setUpSilentMembers(count)
    for (let second = 0; second < 10; second++) {
      acceptConnection.splice(0).forEach((now) => void now())
      await time.advance(1_000)
    }
    t.equal(sendQueueNotice.length, dials, `${count} members`)
    t.equal(dropped.includes(0), count > 1, 'with one endpoint, further sockets are hedges beside the first')
    await time.until(client.close())
  }
})

t.test('a member that has responded gets no hedge', async (t) => {
  const { time, acceptConnection, sendQueueNotice, client } = setUpSilentMembers(1)
  await time.advance(10)
  acceptConnection[0]!()
  sendQueueNotice[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(acceptConnection.length, 1)
  await time.until(client.close())
})

t.test('a queued client tries other members if there are any', async (t) => {
  const { time, sendQueueNotice, client } = setUpSilentMembers(2)
  await time.advance(10)
  sendQueueNotice[0]!()
  await time.advance(1_010)
  t.equal(sendQueueNotice.length, 2)
  await time.until(client.close())
})

t.test("a stall of the client's own process does not cause a redial", async (t) => {
  const { time, machine, acceptConnection, client } = setUpSilentMembers(1)
  await time.advance(10)
  machine.stall(5_000)
  await time.advance(7_900)
  t.equal(acceptConnection.length, 1)
  await time.advance(200)
  t.equal(acceptConnection.length, 2, 'it redials after the extended timeout')
  await time.until(client.close())
})

t.test("a client keeps its place in the kernel's accept queue for up to a minute", async (t) => {
  const { time, acceptConnection, dropped, client } = setUpSilentMembers(1)
  await time.advance(10)
  acceptConnection[0]!()
  await time.advance(59_000)
  t.same([acceptConnection.length, dropped], [6, [1, 2, 3, 4]], 'it keeps its place, and one hedge at a time')
  await time.advance(1_100)
  t.same([acceptConnection.length, dropped.includes(0)], [7, true])
  await time.until(client.close())
})
