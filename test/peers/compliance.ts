/**
 * The `Transport` contract as a test suite, run against TCP, TLS and the simulated network. A fixture creates the
 * members and injects faults between them.
 */
import type { PeerId } from '@leasehold/protocol'
import { CHANNEL, type Channel, type Transport, type TransportListener } from '@leasehold/server/ports'
import t, { type Test } from 'tap'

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

export interface PeersWorld {
  /** Starts a transport. Reusing the name of a closed one models a restart. */
  member(peer: PeerId): Promise<Member>
  until(holds: () => boolean): Promise<void>
  /** Waits for about this long. */
  pass(ms: number): Promise<void>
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
  if (message.subarray(4).some((byte) => byte !== n % 251)) throw new Error(`message ${n} is not what was sent`)
  return n
}

const A = 'n1@d1'
const B = 'n2@d2'
const CHANNELS = Object.values(CHANNEL)
const upTo = (count: number, from = 0) => Array.from({ length: count }, (_, i) => from + i)

/** Starts two members and waits until they are linked. */
async function pair(world: PeersWorld): Promise<[Member, Member]> {
  const a = await world.member(A)
  const b = await world.member(B)
  introduce(a, b)
  await world.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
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

type Case = (t: Test, world: PeersWorld) => Promise<void>

const delivery: Readonly<Record<string, Case>> = {
  'configured peers are linked, with one event each': async (t, world) => {
    const [a, b] = await pair(world)
    await world.pass(3 * world.silenceMsMax)
    t.same(a.seen.events, [{ kind: 'up', peer: B }])
    t.same(b.seen.events, [{ kind: 'up', peer: A }])
  },
  'messages arrive whole, in order and once, in both directions and on all channels': async (t, world) => {
    const [a, b] = await pair(world)
    const sizes = [4, 5, 100, 2_047, 2_048, 2_049, 60_000]
    for (const n of upTo(140)) {
      for (const channel of CHANNELS) {
        const sent = [
          a.transport.send(B, channel, numbered(n, sizes[n % 7]!)),
          b.transport.send(A, channel, numbered(n, 9)),
        ]
        if (n < 30) t.same(sent, [true, true])
      }
      if (n % 10 === 9) await world.until(() => a.seen.numbers(CHANNEL.bulk).length === n + 1)
      if (n % 10 === 9) await world.until(() => b.seen.numbers(CHANNEL.bulk).length === n + 1)
    }
    for (const seen of [a.seen, b.seen]) {
      for (const channel of CHANNELS) t.same(seen.numbers(channel), upTo(140))
      t.equal(seen.count('down'), 0)
    }
  },
  'flushing changes neither what arrives nor its order, and emits no event': async (t, world) => {
    const [a, b] = await pair(world)
    a.transport.flush()
    for (const n of upTo(60)) {
      a.transport.send(B, CHANNEL.raft, numbered(n, n % 7 === 0 ? 3_000 : 9))
      if (n % 3 !== 1) a.transport.flush()
    }
    t.equal(a.seen.count('message') + a.seen.count('writable'), 0, 'no event is emitted during the call')
    await world.until(() => b.seen.numbers(CHANNEL.raft).length === 60)
    t.same(b.seen.numbers(CHANNEL.raft), upTo(60))
    await a.transport.close()
    a.transport.flush()
  },
  'an empty message and one of maximum size arrive; a larger one throws': async (t, world) => {
    const [a, b] = await pair(world)
    t.ok(a.transport.send(B, CHANNEL.raft, new Uint8Array(0)))
    t.ok(a.transport.send(B, CHANNEL.bulk, numbered(7, world.frameBytesMax)))
    t.throws(() => a.transport.send(B, CHANNEL.bulk, numbered(8, world.frameBytesMax + 1)), RangeError)
    await world.until(() => b.seen.count('message') === 2)
    const lengths = b.seen.events.flatMap((event) => (event.kind === 'message' ? [event.bytes.length] : []))
    t.same(lengths, [0, world.frameBytesMax])
  },
  'send returns false for an unlinked peer, an unknown peer and the sender itself': async (t, world) => {
    const a = await world.member(A)
    a.transport.peers([{ peer: B, address: '127.0.0.1:1' }])
    for (const to of [B, 'n9@d9', A]) {
      t.notOk(a.transport.isLinked(to))
      t.notOk(a.transport.send(to, CHANNEL.raft, numbered(1, 4)))
    }
    t.same(a.seen.events, [])
  },
  'a full channel rejects sends without blocking others, then becomes writable and loses nothing': async (
    t,
    world,
  ) => {
    const [a, b] = await pair(world)
    world.hold(A, B)
    const taken = fill(a, B, CHANNEL.bulk, 262_144)
    t.ok(taken > 1)
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(0, 100)))
    t.notOk(a.transport.send(B, CHANNEL.bulk, numbered(taken, 262_144)), 'still full')
    t.equal(a.seen.count('writable'), 0)
    world.release(A, B)
    await world.until(() => a.seen.count('writable') > 0)
    t.ok(a.transport.send(B, CHANNEL.bulk, numbered(taken, 262_144)))
    await world.until(() => b.seen.numbers(CHANNEL.bulk).length === taken + 1)
    t.same(b.seen.numbers(CHANNEL.bulk), upTo(taken + 1))
    t.same(b.seen.numbers(CHANNEL.raft), [0])
    t.equal(a.seen.count('writable'), 1, 'one writable event')
  },
}

const lives: Readonly<Record<string, Case>> = {
  'a broken link is reported on both sides and reconnects; nothing arrives twice or late': async (t, world) => {
    const [a, b] = await pair(world)
    for (const n of upTo(50)) a.transport.send(B, CHANNEL.raft, numbered(n, 50_000))
    world.sever(A, B)
    await world.until(() => a.seen.count('up') === 2 && b.seen.count('up') === 2)
    for (const n of upTo(50, 100)) a.transport.send(B, CHANNEL.raft, numbered(n, 10))
    await world.until(() => b.seen.numbers(CHANNEL.raft).includes(149))
    const came = b.seen.numbers(CHANNEL.raft)
    const early = came.filter((n) => n < 100)
    t.same(early, upTo(early.length), 'a prefix of what was sent on the first link')
    t.same(came.slice(early.length), upTo(50, 100), 'all of what was sent on the second')
    const kinds = b.seen.events.flatMap(({ kind }) => (kind === 'message' ? [] : [kind]))
    t.same(kinds, ['up', 'down', 'up'])
    const down = b.seen.events.findIndex(({ kind }) => kind === 'down')
    t.equal(b.seen.events.slice(down).filter((e) => e.kind === 'message' && numberOf(e.bytes) < 100).length, 0)
  },
  'a link to a silent peer times out, and reconnects when the peer is back': async (t, world) => {
    const [a, b] = await pair(world)
    world.hold(A, B)
    await world.until(() => a.seen.count('down') === 1 && b.seen.count('down') === 1)
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    world.release(A, B)
    await world.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(2, 4)))
    await world.until(() => b.seen.numbers(CHANNEL.raft).includes(2))
    t.same(b.seen.numbers(CHANNEL.raft), [2])
  },
  'a restarted peer reconnects, and receives nothing meant for the previous process': async (t, world) => {
    const [a, b] = await pair(world)
    await b.transport.close()
    await world.until(() => a.seen.count('down', B) === 1)
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    const again = await world.member(B)
    introduce(a, again)
    await world.until(() => a.transport.isLinked(B) && again.transport.isLinked(A))
    t.ok(a.transport.send(B, CHANNEL.raft, numbered(2, 4)))
    await world.until(() => again.seen.count('message') === 1)
    t.same(again.seen.numbers(CHANNEL.raft), [2])
    t.same(b.seen.events, [{ kind: 'up', peer: A }], 'a closed transport emits no events, not even link down')
  },
  'a removed peer receives the queued messages, and is then disconnected and rejected': async (t, world) => {
    const [a, b] = await pair(world)
    for (const n of upTo(20)) t.ok(a.transport.send(B, CHANNEL.raft, numbered(n, 20_000)))
    a.transport.peers([])
    t.notOk(a.transport.isLinked(B))
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    t.equal(a.seen.count('down'), 0, 'no event is emitted during the call')
    await world.until(() => a.seen.count('down') === 1 && b.seen.count('down') === 1)
    await world.pass(3 * world.silenceMsMax)
    t.same([a.seen.count('up'), b.seen.count('up')], [1, 1])
    t.same(b.seen.numbers(CHANNEL.raft), upTo(20), 'all queued messages arrive')
    introduce(a, b)
    await world.until(() => a.transport.isLinked(B) && b.transport.isLinked(A))
  },
  'a wiped directory is another peer: it is rejected until it is configured': async (t, world) => {
    const [a, b] = await pair(world)
    await b.transport.close()
    const wiped = await world.member('n2@d3')
    wiped.transport.peers([a])
    a.transport.peers([{ peer: B, address: wiped.address }])
    await world.pass(2 * world.silenceMsMax)
    t.notOk(a.transport.isLinked(B))
    t.same(wiped.seen.events, [])
    introduce(a, wiped)
    await world.until(() => a.transport.isLinked('n2@d3') && wiped.transport.isLinked(A))
  },
  'three members have a link for each pair, and losing one does not affect the others': async (t, world) => {
    const members = [await world.member(A), await world.member(B), await world.member('n3@d3')]
    introduce(...members)
    const all = () => members.every((one) => members.every((o) => o === one || one.transport.isLinked(o.peer)))
    await world.until(all)
    world.sever(A, B)
    await world.until(() => members[0]!.seen.count('down') === 1 && members[1]!.seen.count('down') === 1)
    await world.until(all)
    t.same(
      members[2]!.seen.events.map(({ kind }) => kind),
      ['up', 'up'],
    )
  },
  'close is idempotent, and no events are emitted after the first call': async (t, world) => {
    const [a, b] = await pair(world)
    b.transport.send(A, CHANNEL.raft, numbered(1, 4))
    const closing = a.transport.close()
    t.notOk(a.transport.isLinked(B))
    t.notOk(a.transport.send(B, CHANNEL.raft, numbered(1, 4)))
    await closing
    await a.transport.close()
    await world.until(() => b.seen.count('down') === 1)
    t.same(a.seen.events, [{ kind: 'up', peer: B }])
  },
}

/** Registers every case, each with a fresh fixture. */
export function complies(name: string, create: () => Promise<PeersWorld>): void {
  for (const [claim, run] of Object.entries({ ...delivery, ...lives })) {
    t.test(`${name}: ${claim}`, async (t) => {
      const world = await create()
      t.teardown(() => world.close())
      await run(t, world)
    })
  }
}
