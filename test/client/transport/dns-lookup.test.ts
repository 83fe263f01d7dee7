/** DNS lookups that take longer than the connection timeout. */
import type { LookupAddress } from 'node:dns'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { coalescingLookup, webSocketDialer } from '@leasehold/client/internals'
import { TestMachine, TestTime } from '@leasehold/client/testing'
import t from '#tap'
import { BusyProcess } from '../support/busy-process.js'

t.test('a slow lookup is shared by concurrent callers and cached for the next attempt', async (t) => {
  const time = new TestTime()
  const lookups: ((error: null, address: string, family: number) => void)[] = []
  const lookUp = coalescingLookup((_name, _options, found) => void lookups.push(found), new TestMachine(time).clocks())
  const found: string[] = []
  const resolveAs = (caller: string) =>
    lookUp('m1.test', {}, (error, address) => found.push(`${caller}: ${error ?? address}`))
  resolveAs('first')
  await time.advance(3_000)
  resolveAs('second')
  t.equal(lookups.length, 1)
  await time.advance(2_000)
  lookups[0]!(null, '10.0.0.1', 4)
  t.same(found, ['first: 10.0.0.1', 'second: 10.0.0.1'])
  await time.advance(15_000)
  resolveAs('third')
  await new Promise((resolve) => setImmediate(resolve))
  t.same(found.at(-1), 'third: 10.0.0.1')
  await time.advance(16_000)
  resolveAs('much later')
  t.equal(lookups.length, 2, 'the cached address expires')
})

t.test('fast results and failures are not cached', async (t) => {
  let lookups = 0
  const lookUp = coalescingLookup(
    (_name, _options, found) => (++lookups === 1 ? found(null, '10.0.0.1', 4) : found(new Error('ENOTFOUND'), '')),
    new TestMachine(new TestTime()).clocks(),
  )
  const outcomes: unknown[] = []
  for (let i = 0; i < 3; i++) lookUp('m1.test', {}, (error) => outcomes.push(error?.message))
  t.same(outcomes, [undefined, 'ENOTFOUND', 'ENOTFOUND'])
  t.equal(lookups, 3)
})

t.test('a result that only waited for a stall of the process is not cached', async (t) => {
  const time = new TestTime()
  const process = new BusyProcess(time)
  let lookups = 0
  const lookUp = coalescingLookup((_name, _options, found) => {
    const address = `10.0.0.${++lookups}`
    time.after(1, () => process.io(() => found(null, address, 4)))
  }, process)
  const found: unknown[] = []
  for (let i = 0; i < 2; i++) {
    lookUp('m1.test', {}, (_error, address) => found.push(address))
    await time.until(process.step(2_000))
    await time.advance(10)
  }
  t.same(found, ['10.0.0.1', '10.0.0.2'])
})

t.test('an address that accepted the connection during a stall is not given up', async (t) => {
  const server = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.teardown(() => void server.close())
  const stallMs = 300
  const dial = webSocketDialer((_name, _options, found: (error: null, all: LookupAddress[]) => void) => {
    // Nothing listens on the second address.
    setImmediate(found, null, [
      { address: '127.0.0.1', family: 4 },
      { address: '::1', family: 6 },
    ])
    setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, stallMs))
  })
  const outcome = await new Promise<string>((resolve) => {
    const ignore = () => {}
    const socket = dial(`http://m1.test:${(server.address() as AddressInfo).port}`, {
      // Far more than the stall, so that a slow machine cannot exceed it.
      stallMs: 100 * stallMs,
      reached: () => resolve('reached'),
      ended: resolve,
      opened: ignore,
      message: ignore,
      pong: ignore,
    })
    t.teardown(() => socket.terminate())
  })
  t.equal(outcome, 'reached')
})
