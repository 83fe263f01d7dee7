/** Raft cores on an ideal network: messages arrive and writes complete immediately, unless a member is isolated. */
import { type LogIndex, logIndex, type Term, term } from '@leasehold/protocol'
import { type Configuration, type LogEntry, Raft, type RaftLimits } from '@leasehold/server/raft'

export interface TestEntry extends LogEntry {
  readonly text: string
}

export const testEntry = (entryTerm: Term, index: LogIndex, text: string): TestEntry => {
  return { term: entryTerm, index, text, bytes: 10, reconfigures: text.startsWith('configure') }
}

/** A core on a newly bootstrapped directory, whose entry 1 is committed by definition. */
export function bootstrapCore(
  id: string,
  configuration: Configuration,
  random: () => number,
  limits?: RaftLimits,
): Raft<TestEntry> {
  const start = {
    id,
    hardState: { term: term(1), votedFor: null },
    configuration,
    firstIndex: logIndex(1),
    lastIndex: logIndex(1),
    terms: [{ term: term(1), from: logIndex(1) }],
    applied: logIndex(1),
    commit: logIndex(1),
    reconfigurations: [],
    random,
  }
  return new Raft<TestEntry>(start, limits)
}

export class IdealCluster {
  readonly cores = new Map<string, Raft<TestEntry>>()
  readonly applied = new Map<string, string[]>()
  readonly isolated = new Set<string>()

  constructor(configuration: Configuration) {
    const all = [...configuration.voters, ...configuration.learners]
    all.forEach((id, i) => {
      let draw = 0
      this.cores.set(
        id,
        bootstrapCore(id, configuration, () => ((i + 1) * 0.31 + 0.17 * draw++) % 1),
      )
      this.applied.set(id, [])
    })
  }

  get leader(): Raft<TestEntry> | undefined {
    return [...this.cores].find(([id, core]) => core.status.role === 'leader' && !this.isolated.has(id))?.[1]
  }

  tick(count = 1): void {
    for (let i = 0; i < count; i++) {
      for (const core of this.cores.values()) core.tick()
      this.stabilize()
    }
  }

  propose(...texts: string[]): void {
    const { term, lastIndex } = this.leader!.status
    this.leader!.propose(texts.map((text, i) => testEntry(term, logIndex(lastIndex + 1 + i), text)))
    this.stabilize()
  }

  /** Runs until no core has any output. */
  stabilize(): void {
    for (let busy = true; busy; ) {
      busy = false
      for (const [id, core] of this.cores) if (this.#drain(id, core)) busy = true
    }
  }

  #drain(id: string, core: Raft<TestEntry>): boolean {
    const messages = [...core.takeMessages()]
    const write = core.takeWrite()
    if (write !== null) {
      core.written()
      messages.push(...write.replies)
    }
    for (const { to, message } of messages) {
      if (!this.isolated.has(id) && !this.isolated.has(to)) this.cores.get(to)?.step(id, message)
    }
    const committed = core.takeCommitted(1_000)
    for (const entry of committed) {
      this.applied.get(id)!.push(entry.text)
      core.applied(entry.index)
    }
    return messages.length > 0 || write !== null || committed.length > 0
  }
}
