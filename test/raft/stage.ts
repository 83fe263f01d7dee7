/** The environment for scenarios: Raft cores that act only on command, with every output recorded as a line of text. */
import { type LogIndex, logIndex, type Term, term } from '@leasehold/protocol'
import {
  type Addressed,
  type Configuration,
  type Message,
  Raft,
  type RaftLimits,
  type Write,
} from '@leasehold/server/raft'
import { type Item, item } from './cluster.js'
import { messageInWords, stateInWords, writeInWords } from './describe.js'
import { TIGHT } from './simulation.js'
import { Volume } from './volume.js'

const BYTES_MAX = 1_000

export class Actor {
  readonly id: string
  disk = new Volume()
  /** A copy of the disk, for `rollback`. */
  copy: Volume | null = null
  core: Raft<Item> | null = null
  write: Write<Item> | null = null
  /** The random number for election timeouts. 0 gives the shortest. */
  draw = 0
  /** While this is true, committed entries are not applied. */
  idle = false
  /** The snapshot being installed. Meanwhile nothing is written or applied. */
  installing: { index: LogIndex; term: Term; configuration: Configuration } | null = null
  #role = 'follower'
  #applied: { index: LogIndex; term: Term; configuration: Configuration }

  constructor(id: string) {
    this.id = id
    this.#applied = this.disk.checkpoint
  }

  get applied() {
    return this.#applied
  }

  start(limits: RaftLimits): void {
    this.core = new Raft<Item>(
      this.disk.start(this.id, () => this.draw),
      limits,
    )
    this.#applied = this.disk.checkpoint
    this.#role = 'follower'
  }

  /** Whether the role, or the term of a candidate or leader, has changed since the last call. */
  roleChanged(): boolean {
    const { role, term } = this.core!.status
    const now = role === 'follower' ? role : `${role} ${term}`
    if (now === this.#role) return false
    this.#role = now
    return true
  }

  apply(entry: Item): void {
    const configuration = entry.reconfigures ? configurationFrom(entry.text) : this.#applied.configuration
    this.#applied = { index: entry.index, term: entry.term, configuration }
    if (entry.reconfigures) this.core!.reconfigured(configuration)
    this.core!.applied(entry.index)
  }

  restore(): void {
    const snapshot = this.installing!
    this.installing = null
    this.disk.install(snapshot)
    this.#applied = snapshot
    this.core!.restored(snapshot.index, snapshot.term, snapshot.configuration)
  }
}

/** `a b | c d | e`: voters, outgoing, learners. */
export function configurationFrom(text: string): Configuration {
  const [voters = [], outgoing = [], learners = []] = text
    .replace(/^configure /, '')
    .split('|')
    .map((part) => part.split(' ').filter((word) => word !== ''))
  return { voters, outgoing, learners }
}

export class Stage {
  readonly actors = new Map<string, Actor>()
  readonly mail: { readonly from: string; readonly addressed: Addressed<Item> }[] = []
  /** The output since the last `takeLines` call. */
  #lines: string[] = []
  /** If true, messages, writes and fetches are not printed. */
  quiet = false

  actor(id: string | undefined): Actor {
    const actor = this.actors.get(id ?? '')
    if (actor === undefined) throw new Error(`unknown node: ${id}`)
    return actor
  }
  core(id: string | undefined): Raft<Item> {
    const { core } = this.actor(id)
    if (core === null) throw new Error(`${id} is down`)
    return core
  }

  say(line: string): void {
    this.#lines.push(line)
  }

  takeLines(): string[] {
    const out = this.#lines
    this.#lines = []
    return out
  }

  /** Adds a node with the given log, of which the first `applied` entries are applied. */
  cast(
    id: string,
    of: {
      term: number
      vote: string | null
      entries: { term: number; text: string }[]
      applied: number
      configuration: Configuration
    },
  ): void {
    const actor = new Actor(id)
    const entries = of.entries.map((one, i) => item(term(one.term), logIndex(i + 1), one.text))
    const hardState = { term: term(of.term), votedFor: of.vote }
    actor.disk.write({ hardState, entries, replies: [] })
    const at = { index: logIndex(of.applied), term: term(of.entries[of.applied - 1]?.term ?? 0) }
    actor.disk.checkpoint = { ...at, configuration: of.configuration }
    this.actors.set(id, actor)
    actor.start(TIGHT)
  }

  act(id: string | undefined, input: (core: Raft<Item>) => void): void {
    input(this.core(id))
    this.take(this.actor(id))
  }

  sync(id: string | undefined): void {
    const actor = this.actor(id)
    const { write } = actor
    if (write === null) throw new Error(`${id} has no write in flight`)
    actor.write = null
    actor.disk.write(write)
    this.core(id).written()
    for (const reply of write.replies) this.#send(actor, reply)
    this.take(actor)
  }

  crash(id: string | undefined): void {
    const actor = this.actor(id)
    actor.core = null
    actor.write = null
  }
  restart(id: string | undefined): void {
    this.actor(id).start(TIGHT)
    this.take(this.actor(id))
  }

  deliver(from: string, message: Message<Item>, to: string): void {
    if (this.actor(to).core !== null) this.act(to, (core) => core.step(from, message))
  }

  /** Delivers all messages and completes all writes, until none are left. */
  settle(): void {
    for (let i = 0; i < 10_000; i++) {
      for (const actor of this.actors.values()) if (actor.core !== null && actor.write !== null) this.sync(actor.id)
      const letter = this.mail.shift()
      if (letter !== undefined) this.deliver(letter.from, letter.addressed.message, letter.addressed.to)
      else if ([...this.actors.values()].every(({ write }) => write === null)) return
    }
    throw new Error('the cluster did not stabilize')
  }

  show(id: string | undefined): void {
    const { core, disk } = this.actor(id)
    if (core === null) this.say(`${id} is down`)
    else this.say(`${id}: ${stateInWords(core, disk.hardState, disk.range(disk.firstIndex, disk.lastIndex))}`)
  }

  take(actor: Actor): void {
    const { id, core } = actor
    if (core === null) return
    if (actor.roleChanged()) this.say(`${id} is ${core.status.role} in term ${core.status.term}`)
    for (const addressed of core.takeMessages()) this.#send(actor, addressed)
    if (actor.write === null && actor.installing === null) {
      actor.write = core.takeWrite()
      if (actor.write !== null && !this.quiet) this.say(`${id} ${writeInWords(actor.write)}`)
    }
    for (const { to, from, through } of core.takeFetches()) {
      if (!this.quiet) this.say(`${id} fetches ${from}..${through} for ${to}`)
      if (from < actor.disk.firstIndex) core.fetchFailed(to)
      else core.fetched(to, actor.disk.range(from, through))
      this.take(actor)
    }
    for (const to of core.takeSnapshots()) this.say(`${id} must send ${to} a snapshot`)
    for (const { read, index } of core.takeReads())
      this.say(`${id} ${index === 0 ? 'rejects' : 'may serve'} read ${read}${index === 0 ? '' : ` at ${index}`}`)
    if (!actor.idle && actor.installing === null) this.#apply(actor, core)
  }

  #apply(actor: Actor, core: Raft<Item>): void {
    const entries = core.takeCommitted(BYTES_MAX)
    if (entries.length === 0) return
    this.say(`${actor.id} applies${entries.map((entry) => ` ${entry.index}@${entry.term}`).join('')}`)
    for (const entry of entries) actor.apply(entry)
    this.take(actor)
  }

  #send(from: Actor, addressed: Addressed<Item>): void {
    this.mail.push({ from: from.id, addressed })
    if (!this.quiet) this.say(`${from.id}>${addressed.to} ${messageInWords(addressed.message)}`)
  }
}
