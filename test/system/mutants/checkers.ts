/** Mutants of the linearizability checker, and product mutants that the simulator must catch. */
import type { Mutant } from './mutant.js'

const RAFT_SIMULATION = {
  tests: ['test/system/simulation/raft.long.ts', 'test/system/simulation/raft.soak.ts'],
  timeoutMs: 3_600_000,
}

export const checkerMutants: readonly Mutant[] = [
  {
    name: 'linearizability: real-time order is ignored',
    violates: 'a stale read is not linearizable',
    find: 'endedAt: known ? end.number : Number.POSITIVE_INFINITY,',
    replace: 'endedAt: known ? end.number + 2 : Number.POSITIVE_INFINITY,',
    tests: ['test/system/linearizability/textbook.test.ts'],
  },
  {
    name: 'linearizability: operations with an unknown outcome are dropped',
    violates: 'the search agrees with brute force on a register',
    find: 'if (group === undefined) groups.set(key, [one])',
    replace: 'if (group === undefined) groups.set(key, [])',
    tests: ['test/system/linearizability/search.test.ts'],
  },
  {
    name: 'linearizability: an unknown operation takes effect before its call',
    violates: 'the search agrees with brute force on a register',
    find: 'return one !== undefined && one.calledAt < known[this.#endsFirst]!.endedAt ? one : null',
    replace: 'return one ?? null',
    tests: ['test/system/linearizability/search.test.ts'],
  },
  {
    name: 'linearizability: a lease may expire early',
    violates: 'a history with two holders is not linearizable',
    find: 'fromMs + ms * CLOCK_RATE_MIN - ROUNDING_MS',
    replace: 'fromMs + ms * CLOCK_RATE_MIN - 500 * ROUNDING_MS',
    tests: ['test/system/linearizability/textbook.test.ts', 'test/system/linearizability/lease.test.ts'],
  },
  {
    name: 'linearizability: fencing tokens may decrease',
    violates: 'a history with a decreasing fencing token is not linearizable',
    find: 'if (highest <= state.highest) return []',
    replace: 'if (highest === state.highest) return []',
    tests: ['test/system/linearizability/textbook.test.ts'],
  },
  {
    name: 'simulation: a lease admits one holder more than another tolerates',
    violates: 'the holders never outnumber the smallest slots among them',
    find: 'holders.size < Math.min(slots, holders.slotsMin)',
    replace: 'holders.size < Math.min(slots, holders.slotsMin + 1)',
    tests: ['test/system/simulation/checkers.long.ts'],
  },
  {
    name: 'simulation: renewFor renews only once',
    violates: 'on a healthy cluster, a holder that keeps working loses no lease',
    find: 'if (dueInMs <= 0 && grant.renewals.inFlight === null) {',
    replace: 'if (dueInMs <= 0 && this.#renewal === null) {',
    ...RAFT_SIMULATION,
  },
  {
    name: 'simulation: a vote is sent before its sync',
    violates: 'a leader has the durable votes of a quorum',
    find: 'if (this.#store.staged) this.#flushes.start(write)',
    replace:
      'if (this.#store.staged) this.#links.sendRaft((write?.replies ?? []).filter(({ message }) => message.kind ' +
      '=== 4))\nif (this.#store.staged) this.#flushes.start(write)',
    ...RAFT_SIMULATION,
  },
  {
    name: 'simulation: an entry of an old term is committed by counting',
    violates: 'every applied entry is in the log of every electable member (Raft, figure 8)',
    find: 'log.termAt(index) !== term) return',
    replace: 'log.termAt(index)! > term) return',
    ...RAFT_SIMULATION,
    tests: ['test/server/log/raft/core/random.test.ts', 'test/system/simulation/raft.soak.ts'],
  },
  {
    name: 'simulation: leases expire by the wall clock',
    violates: 'no decision depends on a wall clock',
    find: 'if (!held) meta.watermarkMs = entry.timeMs',
    replace: 'if (!held) meta.watermarkMs = Math.max(entry.timeMs, entry.wallMs - 1_767_225_600_000)',
    ...RAFT_SIMULATION,
  },
  {
    name: 'simulation: a deposed leader serves reads',
    violates: 'a read sees everything that was acknowledged before it',
    find: 'this.#tracker.quorumValue(roundOf) < this.#round) return',
    replace: 'this.#tracker.quorumValue(roundOf) < 0) return',
    ...RAFT_SIMULATION,
    tests: ['test/server/log/raft/core/scenarios.test.ts', 'test/system/simulation/raft.soak.ts'],
  },
  {
    name: 'simulation: a checkpoint is ahead of its rows',
    violates: 'a restart recovers exactly the state at the applied index',
    find: 'checkpoint.index = applied',
    replace: 'checkpoint.index = log.last',
    ...RAFT_SIMULATION,
  },
  {
    name: 'simulation: a wiped directory votes under its old ID',
    violates: 'a new data directory is a new peer',
    find: 'this.#directories.get(member.peer)!.number + 1',
    replace: 'this.#directories.get(member.peer)!.number',
    ...RAFT_SIMULATION,
  },
  {
    name: 'simulation: a resent forwarded batch is executed again',
    violates: 'a command is executed at most once each time it is submitted',
    find: 'entry.batch <= member.batch',
    replace: 'entry.batch < member.batch',
    ...RAFT_SIMULATION,
  },
]
