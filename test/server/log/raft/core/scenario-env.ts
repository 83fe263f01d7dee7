/** The environment for scenarios: Raft cores that act only on command, with every output recorded as a line of text. */
import { type LogIndex, logIndex, type Term, term } from '@leasehold/protocol'
import {
  type Configuration,
  type Envelope,
  type Message,
  RAFT_LIMITS,
  Raft,
  type RaftLimits,
  type Write,
} from '@leasehold/server/raft'
import { describeMessage, describeState, describeWrite } from './describe.js'
import { type TestEntry, testEntry } from './entry.js'
import { SMALL_LIMITS } from './simulation.js'
import { Volume } from './volume.js'

const BYTES_MAX = 1_000

export class ScenarioNode {
  readonly id: string
  disk = new Volume()
  /** A copy of the disk, for `rollback`. */
  copy: Volume | null = null
  core: Raft<TestEntry> | null = null
  write: Write<TestEntry> | null = null
  /** The random numbers for election timeouts. 0 gives the shortest. */
  random = (): number => 0
  /** The text of each entry that it has applied. */
  readonly texts: string[] = []
  /** While this is true, committed entries are not applied. */
  applyPaused = false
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
    this.core = new Raft<TestEntry>(
      this.disk.start(this.id, () => this.random()),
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

  apply(entry: TestEntry): void {
    const configuration = entry.reconfigures ? parseConfiguration(entry.text) : this.#applied.configuration
    this.#applied = { index: entry.index, term: entry.term, configuration }
    this.texts.push(entry.text)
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
export function parseConfiguration(text: string): Configuration {
  const [voters = [], outgoing = [], learners = []] = text
    .replace(/^configure /, '')
    .split('|')
    .map((part) => part.split(' ').filter((word) => word !== ''))
  return { voters, outgoing, learners }
}

export class ScenarioEnv {
  readonly nodes = new Map<string, ScenarioNode>()
  readonly network: { readonly from: string; readonly addressed: Envelope<TestEntry> }[] = []
  /** The output since the last `takeLines` call. */
  #lines: string[] = []
  /** If true, messages, writes and fetches are not printed. */
  quiet = false
  /** Messages from and to these nodes are lost. */
  readonly isolated = new Set<string>()
  #limits = SMALL_LIMITS

  /** A new cluster with the product's limits. `random` gets the position of a node, and how often it has drawn. */
  static bootstrapped(configuration: Configuration, random: (at: number, draws: number) => number): ScenarioEnv {
    const env = new ScenarioEnv()
    env.#limits = RAFT_LIMITS
    const spec = { term: 1, vote: null, entries: [{ term: 1, text: 'first' }], applied: 1, configuration }
    for (const [at, id] of [...configuration.voters, ...configuration.learners].entries()) {
      let draws = 0
      env.addNode(id, { ...spec, random: () => random(at, draws++) })
    }
    return env
  }

  /** The leaders that are not isolated. */
  get leaders(): Raft<TestEntry>[] {
    const reachable = [...this.nodes.values()].filter(({ id }) => !this.isolated.has(id))
    return reachable.flatMap(({ core }) => (core?.status.role === 'leader' ? [core] : []))
  }

  node(id: string | undefined): ScenarioNode {
    const node = this.nodes.get(id ?? '')
    if (node === undefined) throw new Error(`unknown node: ${id}`)
    return node
  }
  core(id: string | undefined): Raft<TestEntry> {
    const { core } = this.node(id)
    if (core === null) throw new Error(`${id} is down`)
    return core
  }

  print(line: string): void {
    this.#lines.push(line)
  }

  takeLines(): string[] {
    const out = this.#lines
    this.#lines = []
    return out
  }

  /** Adds a node with the given log, of which the first `applied` entries are applied. */
  addNode(
    id: string,
    spec: {
      term: number
      vote: string | null
      entries: { term: number; text: string }[]
      applied: number
      configuration: Configuration
      random?: () => number
    },
  ): void {
    const node = new ScenarioNode(id)
    node.random = spec.random ?? node.random
    const entries = spec.entries.map((one, i) => testEntry(term(one.term), logIndex(i + 1), one.text))
    const hardState = { term: term(spec.term), votedFor: spec.vote }
    node.disk.write({ hardState, entries, replies: [] })
    const at = { index: logIndex(spec.applied), term: term(spec.entries[spec.applied - 1]?.term ?? 0) }
    node.disk.checkpoint = { ...at, configuration: spec.configuration }
    this.nodes.set(id, node)
    node.start(this.#limits)
  }

  feed(id: string | undefined, input: (core: Raft<TestEntry>) => void): void {
    input(this.core(id))
    this.drain(this.node(id))
  }

  sync(id: string | undefined): void {
    const node = this.node(id)
    const { write } = node
    if (write === null) throw new Error(`${id} has no write in flight`)
    node.write = null
    node.disk.write(write)
    this.core(id).written()
    for (const reply of write.replies) this.#send(node, reply)
    this.drain(node)
  }

  crash(id: string | undefined): void {
    const node = this.node(id)
    node.core = null
    node.write = null
  }
  restart(id: string | undefined): void {
    this.node(id).start(this.#limits)
    this.drain(this.node(id))
  }

  deliver(from: string, message: Message<TestEntry>, to: string): void {
    if (this.isolated.has(from) || this.isolated.has(to)) return
    if (this.node(to).core !== null) this.feed(to, (core) => core.step(from, message))
  }

  /** Delivers all messages and completes all writes, until none are left. */
  stabilize(): void {
    for (let i = 0; i < 10_000; i++) {
      for (const node of this.nodes.values()) if (node.core !== null && node.write !== null) this.sync(node.id)
      const queued = this.network.shift()
      if (queued !== undefined) this.deliver(queued.from, queued.addressed.message, queued.addressed.to)
      else if ([...this.nodes.values()].every(({ write }) => write === null)) return
    }
    throw new Error('the cluster did not stabilize')
  }

  /** Ticks every node and stabilizes, `ticks` times. */
  run(ticks: number): void {
    for (let i = 0; i < ticks; i++) {
      for (const { id, core } of this.nodes.values()) if (core !== null) this.feed(id, (one) => one.tick())
      this.stabilize()
    }
  }

  printStatus(id: string | undefined): void {
    const { core, disk } = this.node(id)
    if (core === null) this.print(`${id} is down`)
    else this.print(`${id}: ${describeState(core, disk.hardState, disk.range(disk.firstIndex, disk.lastIndex))}`)
  }

  drain(node: ScenarioNode): void {
    const { id, core } = node
    if (core === null) return
    if (node.roleChanged()) this.print(`${id} is ${core.status.role} in term ${core.status.term}`)
    for (const addressed of core.takeMessages()) this.#send(node, addressed)
    if (node.write === null && node.installing === null) {
      node.write = core.takeWrite()
      if (node.write !== null && !this.quiet) this.print(`${id} ${describeWrite(node.write)}`)
    }
    for (const { to, from, through } of core.takeFetches()) {
      if (!this.quiet) this.print(`${id} fetches ${from}..${through} for ${to}`)
      if (from < node.disk.firstIndex) core.fetchFailed(to)
      else core.fetched(to, node.disk.range(from, through))
      this.drain(node)
    }
    for (const to of core.takeSnapshots()) this.print(`${id} must send ${to} a snapshot`)
    for (const { read, index } of core.takeReads())
      this.print(`${id} ${index === 0 ? 'rejects' : 'may serve'} read ${read}${index === 0 ? '' : ` at ${index}`}`)
    if (!node.applyPaused && node.installing === null) this.#apply(node, core)
  }

  #apply(node: ScenarioNode, core: Raft<TestEntry>): void {
    const entries = core.takeCommitted(BYTES_MAX)
    if (entries.length === 0) return
    this.print(`${node.id} applies${entries.map((entry) => ` ${entry.index}@${entry.term}`).join('')}`)
    for (const entry of entries) node.apply(entry)
    this.drain(node)
  }

  #send(from: ScenarioNode, addressed: Envelope<TestEntry>): void {
    this.network.push({ from: from.id, addressed })
    if (!this.quiet) this.print(`${from.id}>${addressed.to} ${describeMessage(addressed.message)}`)
  }
}
