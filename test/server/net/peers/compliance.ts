/**
 * The `Transport` contract as a test suite, run against TCP, TLS and the simulated network. A fixture creates the
 * members and injects faults between them.
 */
import type { PeerId } from '@leasehold/protocol'
import { CHANNEL, type Channel, type Transport, type TransportListener } from '@leasehold/server/ports'
import t, { type Test } from '#tap'

export type PeerEvent =
  | { readonly kind: 'message'; readonly peer: PeerId; readonly channel: Channel; readonly bytes: Uint8Array }
  | { readonly kind: 'up'; readonly peer: PeerId }
  | { readonly kind: 'down'; readonly peer: PeerId }
  | { readonly kind: 'writable'; readonly peer: PeerId; readonly channel: Channel }

export class Recorder implements TransportListener {
  readonly events: PeerEvent[] = []
  message(peer: PeerId, channel: Channel, bytes: Uint8Array): void {
    this.events.push({ kind: 'message', peer, channel, bytes })
  }
  linkUp(peer: PeerId): void {
    this.events.push({ kind: 'up', peer })
  }
  linkDown(peer: PeerId): void {
    this.events.push({ kind: 'down', peer })
  }
  writable(peer: PeerId, channel: Channel): void {
    this.events.push({ kind: 'writable', peer, channel })
  }
  count(kind: PeerEvent['kind'], peer?: PeerId): number {
    return this.events.filter((event) => event.kind === kind && (peer === undefined || event.peer === peer)).length
  }
  /** The numbers of the messages received on a channel, in order. */
  numbers(channel: Channel): number[] {
    return this.events.flatMap((event) =>
      event.kind === 'message' && event.channel === channel ? [numberOf(event.bytes)] : [],
    )
  }
}

export interface Member {
  readonly peer: PeerId
  readonly address: string
  readonly transport: Transport
  readonly seen: Recorder
}

export interface TransportFixture {
  /** Starts a transport. Reusing the name of a closed one models a restart. */
  member(peer: PeerId): Promise<Member>
  until(holds: () => boolean): Promise<void>
  /** Waits for about this long. */
  wait(ms: number): Promise<void>
  /** Delays all traffic between the two. If that lasts beyond the silence timeout, the link goes down. */
  hold(a: PeerId, b: PeerId): void
  release(a: PeerId, b: PeerId): void
  /** Closes the connection between the two. Messages in flight may be lost. */
  sever(a: PeerId, b: PeerId): void
  readonly frameBytesMax: number
  /** The silence timeout. */
  readonly silenceMsMax: number
  close(): Promise<void>
}

/** A message of `bytes` bytes that starts with the number `n` and is filled with a pattern derived from it. */
export function numbered(n: number, bytes: number): Uint8Array {
  const message = new Uint8Array(Math.max(bytes, 4)).fill(n % 251)
  new DataView(message.buffer).setUint32(0, n)
  return message
}

/** Returns the message's number. Throws if the message is corrupt. */
export function numberOf(message: Uint8Array): number {
  const n = new DataView(message.buffer, message.byteOffset, message.length).getUint32(0)
  if (Buffer.compare(message, numbered(n, message.length)) !== 0) throw new Error(`message ${n} is not what was sent`)
  return n
}

const A = 'n1@d1'
const B = 'n2@d2'
const CHANNELS = Object.values(CHANNEL)
const upTo = (count: number, from = 0) => Array.from({ length: count }, (_, i) => from + i)

/** Starts two members and waits until they are linked. */
async function pair(fixture: TransportFixture): Promise<[Member, Member]> {
  const a = await fixture.member(A)
  const b = await fixture.member(B)
  introduce(a, b)
  await fixture.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
  return [a, b]
}

export function introduce(...members: Member[]): void {
  for (const one of members) one.transport.peers(members.filter((other) => other !== one))
}

/** Sends until the channel is full. Returns the number of accepted messages. */
function fill(from: Member, to: PeerId, channel: Channel, bytes: number): number {
  for (let n = 0; n < 100_000; n++) if (!from.transport.send(to, channel, numbered(n, bytes))) return n
  throw new Error('the channel never filled up')
}

type Case = (t: Test, fixture: TransportFixture) => Promise<void>

const delivery: Readonly<Record<string, Case>> = {
  'configured peers are linked, with one event each': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    await fixture.wait(3 * fixture.silenceMsMax)
    t.same(a.seen.events, [{ kind: 'up', peer: B }])
    t.same(b.seen.events, [{ kind: 'up', peer: A }])
  },
  'messages arrive whole, in order and once, in both directions and on all channels': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    const sizes = [4, 5, 100, 2_047, 2_048, 2_049, 60_000]
    for (const n of upTo(140)) {
      for (const channel of CHANNELS) {
        const sent = [
          a.transport.send(B, channel, numbered(n, sizes[n % 7]!)),
          b.transport.send(A, channel, numbered(n, 9)),
        ]
        if (n < 30) t.same(sent, [true, true])
      }
      if (n % 10 === 9) await fixture.until(() => a.seen.numbers(CHANNEL.bulk).length === n + 1)
      if (n % 10 === 9) await fixture.until(() => b.seen.numbers(CHANNEL.bulk).length === n + 1)
    }
    for (const seen of [a.seen, b.seen]) {
      for (const channel of CHANNELS) t.same(seen.numbers(channel), upTo(140))
      t.equal(seen.count('down'), 0)
    }
  },
  'flushing changes neither what arrives nor its order, and emits no event': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    a.transport.flush()
    for (const n of upTo(60)) {
      a.transport.send(B, CHANNEL.raft, numbered(n, n % 7 === 0 ? 3_000 : 9))
      if (n % 3 !== 1) a.transport.flush()
    }
    t.equal(a.seen.count('message') + a.seen.count('writable'), 0, 'no event is emitted during the call')
    await fixture.until(() => b.seen.numbers(CHANNEL.raft).length === 60)
    t.same(b.seen.numbers(CHANNEL.raft), upTo(60))
    await a.transport.close()
    a.transport.flush()
  },
  'an empty message and one of maximum size arrive; a larger one throws': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    t.ok(a.transport.send(B, CHANNEL.raft, new Uint8Array(0)))
    t.ok(a.transport.send(B, CHANNEL.bulk, numbered(7, fixture.frameBytesMax)))
    t.throws(() => a.transport.send(B, CHANNEL.bulk, numbered(8, fixture.frameBytesMax + 1)), RangeError)
    await fixture.until(() => b.seen.count('message') === 2)
    const lengths = b.seen.events.flatMap((event) => (event.kind === 'message' ? [event.bytes.length] : []))
    t.same(lengths, [0, fixture.frameBytesMax])
  },
  'send returns false for an unlinked peer, an unknown peer and the sender itself': async (t, fixture) => {
    const a = await fixture.member(A)
    a.transport.peers([{ peer: B, address: '127.0.0.1:1' }])
    for (const to of [B, 'n9@d9', A]) {
      t.notOk(a.transport.isLinked(to))
      t.notOk(a.transport.send(to, CHANNEL.raft, numbered(1, 4)))
    }
    t.same(a.seen.events, [])
  },
  'a full channel rejects sends without blocking others, then becomes writable and loses nothing': async (
    t,
    fixture,
  ) => {
    const [a, b] = await pair(fixture)
    fixture.hold(A, B)
    const taken = fill(a, B, CHANNEL.bulk, 262_144)
    t.ok(taken > 1)
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(0, 100)))
    t.notOk(a.transport.send(B, CHANNEL.bulk, numbered(taken, 262_144)), 'still full')
    t.equal(a.seen.count('writable'), 0)
    fixture.release(A, B)
    await fixture.until(() => a.seen.count('writable') > 0)
    t.ok(a.transport.send(B, CHANNEL.bulk, numbered(taken, 262_144)))
    await fixture.until(() => b.seen.numbers(CHANNEL.bulk).length === taken + 1)
    t.same(b.seen.numbers(CHANNEL.bulk), upTo(taken + 1))
    t.same(b.seen.numbers(CHANNEL.raft), [0])
    t.equal(a.seen.count('writable'), 1, 'one writable event')
  },
}

const lifecycle: Readonly<Record<string, Case>> = {
  'a broken link is reported on both sides and reconnects; nothing arrives twice or late': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    for (const n of upTo(50)) a.transport.send(B, CHANNEL.raft, numbered(n, 50_000))
    fixture.sever(A, B)
    await fixture.until(() => a.seen.count('up') === 2 && b.seen.count('up') === 2)
    for (const n of upTo(50, 100)) a.transport.send(B, CHANNEL.raft, numbered(n, 10))
    await fixture.until(() => b.seen.numbers(CHANNEL.raft).includes(149))
    const received = b.seen.numbers(CHANNEL.raft)
    const early = received.filter((n) => n < 100)
    t.same(early, upTo(early.length), 'a prefix of what was sent on the first link')
    t.same(received.slice(early.length), upTo(50, 100), 'all of what was sent on the second')
    const kinds = b.seen.events.flatMap(({ kind }) => (kind === 'message' ? [] : [kind]))
    t.same(kinds, ['up', 'down', 'up'])
    const down = b.seen.events.findIndex(({ kind }) => kind === 'down')
    t.equal(b.seen.events.slice(down).filter((e) => e.kind === 'message' && numberOf(e.bytes) < 100).length, 0)
  },
  'a link to a silent peer times out, and reconnects when the peer is back': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    fixture.hold(A, B)
    await fixture.until(() => a.seen.count('down') === 1 && b.seen.count('down') === 1)
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    fixture.release(A, B)
    await fixture.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(2, 4)))
    await fixture.until(() => b.seen.numbers(CHANNEL.raft).includes(2))
    t.same(b.seen.numbers(CHANNEL.raft), [2])
  },
  'a restarted peer reconnects, and receives nothing meant for the previous process': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    await b.transport.close()
    await fixture.until(() => a.seen.count('down', B) === 1)
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    const again = await fixture.member(B)
    introduce(a, again)
    await fixture.until(() => a.transport.isLinked(B) && again.transport.isLinked(A))
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(2, 4)))
    await fixture.until(() => again.seen.count('message') === 1)
    t.same(again.seen.numbers(CHANNEL.raft), [2])
    t.same(b.seen.events, [{ kind: 'up', peer: A }], 'a closed transport emits no events, not even link down')
  },
  'a removed peer receives the queued messages, and is then disconnected and rejected': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    for (const n of upTo(20)) t.ok(a.transport.send(B, CHANNEL.raft, numbered(n, 20_000)))
    a.transport.peers([])
    t.notOk(a.transport.isLinked(B))
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    t.equal(a.seen.count('down'), 0, 'no event is emitted during the call')
    await fixture.until(() => a.seen.count('down') === 1 && b.seen.count('down') === 1)
    await fixture.wait(3 * fixture.silenceMsMax)
    t.same([a.seen.count('up'), b.seen.count('up')], [1, 1])
    t.same(b.seen.numbers(CHANNEL.raft), upTo(20), 'all queued messages arrive')
    introduce(a, b)
    await fixture.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
  },
  'a wiped directory is another peer: it is rejected until it is configured': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    await b.transport.close()
    const wiped = await fixture.member('n2@d3')
    wiped.transport.peers([a])
    a.transport.peers([{ peer: B, address: wiped.address }])
    await fixture.wait(2 * fixture.silenceMsMax)
    t.notOk(a.transport.isLinked(B))
    t.same(wiped.seen.events, [])
    introduce(a, wiped)
    await fixture.until(() => a.transport.isLinked('n2@d3') && wiped.transport.isLinked(A))
  },
  'three members have a link for each pair, and losing one does not affect the others': async (t, fixture) => {
    const members = [await fixture.member(A), await fixture.member(B), await fixture.member('n3@d3')]
    introduce(...members)
    const all = () => members.every((one) => members.every((o) => o === one || one.transport.isLinked(o.peer)))
    await fixture.until(all)
    fixture.sever(A, B)
    await fixture.until(() => members[0]!.seen.count('down') === 1 && members[1]!.seen.count('down') === 1)
    await fixture.until(all)
    t.same(
      members[2]!.seen.events.map(({ kind }) => kind),
      ['up', 'up'],
    )
  },
  'close is idempotent, and no events are emitted after the first call': async (t, fixture) => {
    const [a, b] = await pair(fixture)
    b.transport.send(A, CHANNEL.raft, numbered(1, 4))
    const closing = a.transport.close()
    t.notOk(a.transport.isLinked(B))
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    await closing
    await a.transport.close()
    await fixture.until(() => b.seen.count('down') === 1)
    t.same(a.seen.events, [{ kind: 'up', peer: B }])
  },
}

/** Registers every case, each with a fresh fixture. */
export function testTransportContract(name: string, create: () => Promise<TransportFixture>): void {
  for (const [claim, run] of Object.entries({ ...delivery, ...lifecycle })) {
    t.test(`${name}: ${claim}`, async (t) => {
      const fixture = await create()
      t.teardown(() => fixture.close())
      await run(t, fixture)
    })
  }
}
