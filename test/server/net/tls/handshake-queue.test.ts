/** The TLS handshake queue starts a few handshakes per event-loop iteration, and none for closed connections. */
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { LINE_PROTOCOL } from '@leasehold/protocol'
import { SLOW_CLIENT_LIMITS } from '@leasehold/server/ports'
import { HANDSHAKE_QUEUE, HandshakeQueue } from '#server/net/tls/handshake-queue.js'
import t from '#tap'
import { VirtualClock } from '../../../support/virtual-clock.js'

const { batchSize, yieldMsMax, waitMsMax, firstBytesMax } = HANDSHAKE_QUEUE

class FakeSocket extends EventEmitter {
  destroyed = false
  paused = false
  bytesRead = 0
  unread = ''
  send(text: string): this {
    this.bytesRead += text.length
    this.emit('data', Buffer.from(text))
    return this
  }
  pause(): this {
    this.paused = true
    return this
  }
  unshift(bytes: Buffer): void {
    this.unread = bytes.toString()
  }
  destroy(): void {
    this.destroyed = true
    this.emit('close')
  }
}

function setUp() {
  const clock = new VirtualClock()
  const tasks: (() => void)[] = []
  clock.soon = (task) => void tasks.push(task)
  const queue = new HandshakeQueue(clock)
  const begun: FakeSocket[] = []
  const connect = () => {
    const socket = new FakeSocket()
    queue.enqueue(socket as unknown as Socket, () => begun.push(socket))
    return socket
  }
  /** Runs one iteration, and returns the bytes sent by each connection whose handshake began. */
  const iterate = () => {
    for (const task of tasks.splice(0)) task()
    return begun.splice(0).map(({ unread }) => unread)
  }
  return { clock, connect, iterate }
}

t.test('a burst is served a few at a time, newest first, and a probe does not wait for it', async (t) => {
  const { clock, connect, iterate } = setUp()
  connect().send('probe')
  const burst = Array.from({ length: 2 * batchSize }, (_, i) => `${LINE_PROTOCOL} ${i}`)
  for (const hello of burst) connect().send(hello)
  t.same(iterate(), ['probe'])
  t.same([iterate(), iterate(), iterate()], [burst.slice(batchSize), burst.slice(0, batchSize), []])
  t.equal(clock.timers, 0)
})

t.test('handshakes yield to arriving connections for a limited time', async (t) => {
  const { clock, connect, iterate } = setUp()
  connect().send(LINE_PROTOCOL)
  t.same(iterate(), [])
  connect()
  clock.advance(yieldMsMax)
  t.same(iterate(), [LINE_PROTOCOL])
})

t.test('closed and silent connections get no handshake, and one that sends too much is paused', async (t) => {
  const { clock, connect, iterate } = setUp()
  connect().send('left').emit('end')
  connect().send('broken').emit('error', new Error('reset'))
  const [silent, served] = [connect(), connect().send('in ').send('pieces')]
  t.same(iterate(), ['in pieces'])
  clock.advance(waitMsMax)
  t.notOk(silent.destroyed, 'its client may be busy')
  clock.advance(SLOW_CLIENT_LIMITS.slowClientMs)
  t.same([silent.destroyed, served.destroyed], [true, false])
  t.ok(connect().send('x'.repeat(firstBytesMax + 1)).paused)
})
