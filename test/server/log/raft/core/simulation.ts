/**
 * A deterministic simulation of Raft cores, driven by one seed. Messages are lost, duplicated, reordered, and delivered
 * after their sender crashed. A crash may lose the write in flight. Logs are trimmed, so snapshots are needed, and the
 * set of voters changes.
 */
import { logIndex, type PeerId, term } from '@leasehold/protocol'
import { type Configuration, type Envelope, Raft, type RaftLimits, type Write } from '@leasehold/server/raft'
import { type TestEntry, testEntry } from './entry.js'
import { InvariantChecker } from './invariants.js'
import { type SnapshotMeta, Volume } from './volume.js'

/** Limits so small that every one is reached often. */
export const SMALL_LIMITS: RaftLimits = {
  heartbeatTicks: 2,
  electionTicksMin: 10,
  electionTicksMax: 20,
  fastElectionTicksMax: 3,
  appendBytesMax: 40,
  appendEntriesMax: 4,
  windowBytesMax: 80,
  windowMessagesMax: 3,
  uncommittedBytesMax: 150,
  tailBytesMax: 300,
  tailEntriesMax: 8,
  readsMax: 4,
  numberMax: 2 ** 40,
}

interface ConfigEntry extends TestEntry {
  readonly configuration: Configuration
}
const configurationOf = (entry: TestEntry) => (entry as ConfigEntry).configuration

/** A seeded 32-bit xorshift generator of numbers in [0, 1). */
export function seededRandom(seed: number): () => number {
  let x = (seed * 0x9e3779b1) | 1
  return () => {
    x ^= x << 13
    x ^= x >>> 17
    x ^= x << 5
    return (x >>> 0) / 2 ** 32
  }
}

export class Member {
  readonly id: PeerId
  readonly disk = new Volume()
  core: Raft<TestEntry> | null = null
  writeInFlight: Write<TestEntry> | null = null
  /** The snapshot being installed. Meanwhile nothing is written or applied, but messages still arrive. */
  installing: SnapshotMeta | null = null
  /** The fraction of its ticks that run. A starved process is the last to notice a timeout. */
  tickRate = 1
  applied: SnapshotMeta
  /** Pending reads by id, each with the cluster's highest commit index at the time of the request. */
  readonly reads = new Map<number, number>()

  constructor(id: PeerId) {
    this.id = id
    this.applied = this.disk.checkpoint
  }
}

type Packet =
  | { readonly kind: 'message'; readonly from: PeerId; readonly to: PeerId; readonly envelope: Envelope<TestEntry> }
  | { readonly kind: 'snapshot'; readonly from: PeerId; readonly to: PeerId; readonly snapshot: SnapshotMeta }

export class Simulation {
  readonly random: () => number
  readonly members: Member[]
  readonly checker = new InvariantChecker()
  readonly disks: ReadonlyMap<PeerId, Volume>
  readonly packets: Packet[] = []
  /** One-way partitions, as `from>to`. */
  readonly partitions = new Set<string>()
  /** If true, members apply committed entries immediately. Otherwise they delay at random. */
  appliesEagerly = false
  #reads = 0
  #texts = 0

  constructor(seed: number, voters: number, spares: number) {
    this.random = seededRandom(seed)
    const ids = Array.from({ length: voters + spares }, (_, i) => `n${i + 1}`)
    this.members = ids.map((id) => new Member(id))
    this.disks = new Map(this.members.map(({ id, disk }) => [id, disk]))
    const configuration = { voters: ids.slice(0, voters), outgoing: [], learners: [] }
    const first: ConfigEntry = { ...testEntry(term(1), logIndex(1), 'configure first'), configuration }
    for (const member of this.members) {
      if (configuration.voters.includes(member.id)) {
        member.disk.write({ hardState: null, entries: [first], replies: [] })
        member.disk.checkpoint = { index: logIndex(1), term: term(1), configuration }
      }
      this.start(member)
    }
  }

  pick<T>(list: readonly T[]): T {
    return list[Math.floor(this.random() * list.length)]!
  }
  chance(probability: number): boolean {
    return this.random() < probability
  }

  /** Gives an input to the member's core, if it is running, then takes and checks the outputs. */
  feed(member: Member, input: (core: Raft<TestEntry>) => void): void {
    const { core } = member
    if (core === null) return
    input(core)
    this.#drain(member, core)
  }

  start(member: Member): void {
    if (member.core !== null) return
    member.core = new Raft<TestEntry>(member.disk.start(member.id, this.random), SMALL_LIMITS)
    member.core.defersCommitUpdates = this.chance(0.5)
    member.applied = member.disk.checkpoint
    member.reads.clear()
    this.checker.restarted(member.id)
    this.#drain(member, member.core)
  }

  /** The write in flight may or may not reach the disk. Its replies are never sent. */
  crash(member: Member): void {
    if (member.writeInFlight !== null && this.chance(0.5)) this.#persist(member, member.writeInFlight)
    member.writeInFlight = null
    member.core = null
    if (member.installing === null) return
    if (this.chance(0.5)) member.disk.install(member.installing)
    member.installing = null
    // The snapshot's sender sees the link close.
    for (const other of this.members) this.feed(other, (core) => core.snapshotFailed(member.id))
  }

  completeWrite(member: Member): void {
    const { writeInFlight: flight, core } = member
    if (member.installing !== null) this.#finishInstall(member, member.installing)
    if (flight === null || core === null) return
    member.writeInFlight = null
    this.#persist(member, flight)
    core.written()
    for (const reply of flight.replies) this.#send(member, reply)
    this.#drain(member, core)
  }

  deliver(packet: Packet): void {
    const to = this.members.find(({ id }) => id === packet.to)
    if (to === undefined || to.core === null || this.partitions.has(`${packet.from}>${packet.to}`)) this.lose(packet)
    else if (packet.kind === 'message') this.feed(to, (core) => core.step(packet.from, packet.envelope.message))
    else if (!this.#startInstall(to, to.core, packet.snapshot)) this.lose(packet)
  }

  /** A message is lost silently, but the sender of a snapshot is notified. */
  lose(packet: Packet): void {
    if (packet.kind === 'message') return
    const from = this.members.find(({ id }) => id === packet.from)!
    this.feed(from, (core) => core.snapshotFailed(packet.to))
  }

  propose(member: Member, count: number): void {
    this.feed(member, (core) => {
      const { role, term, lastIndex } = core.status
      if (role !== 'leader' || core.proposalBytesLeft <= 0) return
      core.propose(
        Array.from({ length: count }, (_, i) => testEntry(term, logIndex(lastIndex + 1 + i), `e${++this.#texts}`)),
      )
    })
  }

  /** Enters a joint configuration to change the voters, or leaves the current one. */
  reconfigure(member: Member, voters: readonly PeerId[], learners: readonly PeerId[]): void {
    this.feed(member, (core) => {
      if (!core.mayReconfigure) return
      const { configuration: old, term, lastIndex } = core.status
      const same = voters.length === old.voters.length && voters.every((voter) => old.voters.includes(voter))
      const next =
        old.outgoing.length > 0 ? { ...old, outgoing: [] } : { voters, outgoing: same ? [] : old.voters, learners }
      const entry = testEntry(term, logIndex(lastIndex + 1), `configure ${JSON.stringify(next)}`)
      core.propose([{ ...entry, configuration: next } as ConfigEntry])
    })
  }

  read(member: Member): void {
    const read = ++this.#reads
    if (member.core !== null) member.reads.set(read, this.checker.highestCommit)
    this.feed(member, (core) => core.readIndex(read))
  }

  /** Trims the log, but keeps a few entries for followers that lag only slightly. */
  trim(member: Member): void {
    if (member.installing !== null || member.core === null) return
    const first = logIndex(member.applied.index - Math.floor(this.random() * 6))
    member.disk.checkpoint = member.applied
    if (first <= member.disk.firstIndex) return
    member.disk.trim(first)
    this.feed(member, (core) => core.trimmed(first))
  }

  link(a: Member, b: Member, up: boolean): void {
    for (const [one, other] of [
      [a, b],
      [b, a],
    ] as const) {
      this.feed(one, (core) => (up ? core.linkUp(other.id) : core.linkDown(other.id)))
    }
  }

  /** The state of every member, for failure messages. */
  describe(): string {
    const lines = this.members.map(({ id, core, applied, writeInFlight: flight, disk }) => {
      if (core === null) return `${id} is down`
      const { role, term, leader, commit, lastIndex, configuration, progress } = core.status
      const { voters, outgoing, learners } = configuration
      const sets = [voters, outgoing, learners].map((set) => set.join(' ')).join(' | ')
      const peers = progress.map(({ peer, state, match, next }) => `${peer} ${state} ${match} ${next}`).join(', ')
      const ends = `${disk.firstIndex}..${lastIndex} applied ${applied.index} commit ${commit}`
      return `${id} ${role} of ${term}, leader ${leader}: ${ends} [${sets}] ${peers}${flight === null ? '' : ' writing'}`
    })
    return `\n${lines.join('\n')}\n`
  }

  #persist(member: Member, write: Write<TestEntry>): void {
    const leads = member.core?.status.role === 'leader'
    let previous = write.entries.length > 0 ? member.disk.termAt(write.entries[0]!.index - 1)! : 0
    for (const entry of write.entries) {
      this.checker.checkWrite(member.id, leads, entry, previous, entry.index <= member.disk.lastIndex)
      previous = entry.term
    }
    member.disk.write(write)
  }

  #send(from: Member, envelope: Envelope<TestEntry>): void {
    this.checker.checkMessage(from.id, envelope, envelope.to, from.disk)
    this.packets.push({ kind: 'message', from: from.id, to: envelope.to, envelope })
  }

  #drain(member: Member, core: Raft<TestEntry>): void {
    // Check before applying: a commit is judged by the configuration that was active when it happened.
    this.checker.checkStatus(core, this.disks)
    for (const envelope of core.takeMessages()) this.#send(member, envelope)
    if (member.installing === null) {
      member.writeInFlight ??= core.takeWrite()
      if (this.appliesEagerly || this.chance(0.5)) this.#apply(member, core)
    }
    for (const { to, from, through } of core.takeFetches()) {
      const entries = from < member.disk.firstIndex ? [] : member.disk.range(from, through)
      if (entries.length === 0) core.fetchFailed(to)
      else core.fetched(to, entries.slice(0, 1 + Math.floor(this.random() * entries.length)))
    }
    for (const to of core.takeSnapshots()) {
      if (this.chance(0.3)) core.snapshotFailed(to)
      else this.packets.push({ kind: 'snapshot', from: member.id, to, snapshot: member.applied })
    }
    for (const { read, index } of core.takeReads()) {
      this.checker.checkRead(member.id, member.reads.get(read)!, index)
      member.reads.delete(read)
    }
    this.checker.checkStatus(core, this.disks)
  }

  #apply(member: Member, core: Raft<TestEntry>): void {
    for (const entry of core.takeCommitted(25)) {
      this.checker.checkApply(entry)
      const configuration = entry.reconfigures ? configurationOf(entry) : member.applied.configuration
      member.applied = { index: entry.index, term: entry.term, configuration }
      if (entry.reconfigures) core.reconfigured(configuration)
      core.applied(entry.index)
    }
  }

  #finishInstall(member: Member, snapshot: SnapshotMeta): void {
    member.installing = null
    member.disk.install(snapshot)
    member.applied = snapshot
    this.feed(member, (core) => core.restored(snapshot.index, snapshot.term, snapshot.configuration))
  }

  #startInstall(member: Member, core: Raft<TestEntry>, snapshot: SnapshotMeta): boolean {
    // An installation may start only while no write is in flight.
    const busy = member.writeInFlight !== null || member.installing !== null
    if (busy || !core.needsSnapshot(snapshot.index, snapshot.term)) return false
    member.installing = snapshot
    return true
  }
}
