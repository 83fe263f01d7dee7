/** A member that many want at once says so. Its clients then wait for it: if they came again and again, it would never get through. */
import { createClient } from '@leasehold/client'
import { TestMachine, TestTime } from '@leasehold/client/testing'
import { LINE_WORD_MS } from '@leasehold/protocol'
import t from 'tap'

/** Members that take connections, and do not greet. */
function silent(count: number) {
  const time = new TestTime()
  const machine = new TestMachine(time)
  const sayWait: (() => void)[] = []
  const reach: (() => void)[] = []
  /** The numbers of the sockets that the client gave up. */
  const dropped: number[] = []
  const client = createClient(
    { endpoints: Array.from({ length: count }, (_, i) => `http://m${i}.test`), name: 'billing', timeout: '2m' },
    {
      clocks: machine.clocks(),
      dial: (_url, events) => {
        const at = sayWait.length
        sayWait.push(() => events.inLine?.())
        reach.push(() => events.reached?.())
        return { send() {}, ping() {}, close() {}, terminate: () => void dropped.push(at), hold() {} }
      },
      randomBytes: (bytes) => new Uint8Array(bytes),
    },
  )
  client.ready().catch(() => {})
  return { time, machine, sayWait, reach, dropped, client }
}

t.test('who is told to wait waits, for as long as he is told so', async (t) => {
  const { time, sayWait, client } = silent(1)
  await time.advance(2_900)
  sayWait[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(sayWait.length, 1)
  sayWait[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(sayWait.length, 1)
  await time.advance(20)
  t.equal(sayWait.length, 2, 'a member that says nothing any more is given up')
  await time.until(client.close())
})

t.test('a machine that takes the connection is waited for where there is no other one', async (t) => {
  for (const [count, dials] of [
    [1, 4],
    [2, 5],
  ] as const) {
    const { time, reach, sayWait, dropped, client } = silent(count)
    for (let second = 0; second < 10; second++) {
      reach.splice(0).forEach((now) => void now())
      await time.advance(1_000)
    }
    t.equal(sayWait.length, dials, `${count} members`)
    t.equal(dropped.includes(0), count > 1, 'with one endpoint, further sockets are hedges beside the first')
    await time.until(client.close())
  }
})

t.test('a member that has responded gets no hedge', async (t) => {
  const { time, reach, sayWait, client } = silent(1)
  await time.advance(10)
  reach[0]!()
  sayWait[0]!()
  await time.advance(LINE_WORD_MS - 10)
  t.equal(reach.length, 1)
  await time.until(client.close())
})

t.test('where there are other members, these are tried first', async (t) => {
  const { time, sayWait, client } = silent(2)
  await time.advance(10)
  sayWait[0]!()
  await time.advance(1_010)
  t.equal(sayWait.length, 2)
  await time.until(client.close())
})

t.test('a process that stood still does not blame the member, and dial again', async (t) => {
  const { time, machine, reach, client } = silent(1)
  await time.advance(10)
  machine.stall(5_000)
  await time.advance(7_900)
  t.equal(reach.length, 1)
  await time.advance(200)
  t.equal(reach.length, 2, 'until the member has had its time')
  await time.until(client.close())
})

t.test("a crowd that takes most of a minute does not send its clients to the end of the system's queue", async (t) => {
  const { time, reach, dropped, client } = silent(1)
  await time.advance(10)
  reach[0]!()
  await time.advance(59_000)
  t.same([reach.length, dropped], [6, [1, 2, 3, 4]], 'it keeps its place, and one hedge at a time')
  await time.advance(1_100)
  t.same([reach.length, dropped.includes(0)], [7, true])
  await time.until(client.close())
})
