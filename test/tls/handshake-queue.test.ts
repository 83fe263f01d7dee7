/** The TLS handshake queue starts a few handshakes per event-loop iteration, and none for closed connections. */
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { LINE_PROTOCOL } from '@leasehold/protocol'
import t from 'tap'
import { HANDSHAKE_LINE, HandshakeLine } from '#server/tls/handshake-queue.js'
import { VirtualClock } from '../support/virtual-clock.js'

const { perTurn, standBackMs, waitMsMax, firstBytesMax } = HANDSHAKE_LINE

class FakeSocket extends EventEmitter {
  destroyed = false
  paused = false
  bytesRead = 0
  unread = ''
  say(text: string): this {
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

function port() {
  const clock = new VirtualClock()
  const tasks: (() => void)[] = []
  clock.soon = (task) => void tasks.push(task)
  const line = new HandshakeLine(clock)
  const begun: FakeSocket[] = []
  const come = () => {
    const socket = new FakeSocket()
    line.enter(socket as unknown as Socket, () => begun.push(socket))
    return socket
  }
  /** Runs one iteration, and returns the bytes sent by each connection whose handshake began. */
  const turn = () => {
    for (const task of tasks.splice(0)) task()
    return begun.splice(0).map(({ unread }) => unread)
  }
  return { clock, come, turn }
}

t.test('a burst is served a few at a time, newest first, and a probe does not wait for it', async (t) => {
  const { clock, come, turn } = port()
  come().say('probe')
  const crowd = Array.from({ length: 2 * perTurn }, (_, i) => `${LINE_PROTOCOL} ${i}`)
  for (const greeting of crowd) come().say(greeting)
  t.same(turn(), ['probe'])
  t.same([turn(), turn(), turn()], [crowd.slice(perTurn), crowd.slice(0, perTurn), []])
  t.equal(clock.timers, 0)
})

t.test('handshakes yield to arriving connections for a limited time', async (t) => {
  const { clock, come, turn } = port()
  come().say(LINE_PROTOCOL)
  t.same(turn(), [])
  come()
  clock.advance(standBackMs)
  t.same(turn(), [LINE_PROTOCOL])
})

t.test('closed and silent connections get no handshake, and one that sends too much is paused', async (t) => {
  const { clock, come, turn } = port()
  come().say('left').emit('end')
  come().say('broken').emit('error', new Error('reset'))
  const [silent, served] = [come(), come().say('in ').say('pieces')]
  t.same(turn(), ['in pieces'])
  clock.advance(waitMsMax)
  t.same([silent.destroyed, served.destroyed], [true, false])
  t.ok(come().say('x'.repeat(firstBytesMax + 1)).paused)
})
