/** Faults of the consensus core. The worst ones must be noticed in the hostile worlds, the others in their scenes. */
import type { Mutant } from './mutant.js'

const SCENES = 'test/raft/scenarios.test.ts'
const WORLDS = 'test/raft/random.test.ts'

const promises: readonly Mutant[] = [
  {
    name: 'raft: a vote leaves before it is on disk',
    claim: 'a voter that crashes has promised nothing that it forgets',
    find: 'node.outbox.promise(from, this.#reply(MESSAGE.voteReply, node.term, true))',
    replace: 'node.outbox.send(from, this.#reply(MESSAGE.voteReply, node.term, true))',
    tests: [WORLDS],
  },
  {
    name: 'raft: an acknowledgement leaves before the entries are on disk',
    claim: 'what is acknowledged survives a crash',
    find: 'outbox.promise(from, {\n        kind: MESSAGE.appendReply,',
    replace: 'outbox.send(from, {\n        kind: MESSAGE.appendReply,',
    tests: [WORLDS],
  },
  {
    name: 'raft: a candidate counts its own vote before it is on disk',
    claim: 'a vote that a crash may take back is no vote',
    find: 'this.#begin({ votes: new Map(), handover })',
    replace: 'this.#begin({ votes: new Map([[node.id, true]]), handover })',
    tests: [SCENES],
  },
  {
    name: 'raft: a candidate speaks of its log before it is on disk',
    claim: 'a grant for a log that was lost elects nobody',
    find: 'node.outbox.promise(peer, asked)',
    replace: 'node.outbox.send(peer, asked)',
    tests: [SCENES],
  },
  {
    name: 'raft: what was promised in an earlier term leaves in a later one',
    claim: 'an entry that no write took is never acknowledged',
    find: 'if (state.term > before.term) this.#promises = []',
    replace: 'if (state.term < before.term) this.#promises = []',
    tests: [SCENES],
  },
  {
    name: 'raft: a write stands for what replaced its entries',
    claim: 'a replaced suffix is durable only with its own write',
    find: 'this.#synced = logIndex(this.#stagedFrom - 1)',
    replace: 'this.#synced = this.#last',
    tests: [SCENES],
  },
  {
    name: 'raft: a leader counts its copy before it is on disk',
    claim: 'a quorum is one of disks, that of the leader like any other',
    find: 'this.#cohort.self.match = this.#node.log.synced',
    replace: 'this.#cohort.self.match = this.#node.log.last',
    tests: [WORLDS],
  },
]

const decisions: readonly Mutant[] = [
  {
    name: 'raft: a later term is held against a follower that is reminded of an earlier one',
    claim: 'a directory that lost nothing is never called behind',
    find: 'if (term !== own) return term > own',
    replace: 'if (term > own) return true',
    tests: [SCENES],
  },
  {
    name: 'raft: what a follower has lost still counts',
    claim: 'who came back behind what it acknowledged counts in no quorum',
    find: 'this.#cohort.get(from)?.lose()',
    replace: 'this.#cohort.get(from)',
    tests: [SCENES, 'test/log/rolled-back-directory.test.ts'],
  },
  {
    name: 'raft: an entry of an old term is committed by counting',
    claim: 'figure 8: only an entry of the own term commits what is in front of it',
    find: 'if (index <= log.commit || log.termAt(index) !== term) return',
    replace: 'if (index <= log.commit || log.termAt(index)! > term) return',
    tests: [WORLDS],
  },
  {
    name: 'raft: a deposed leader answers reads',
    claim: 'a read sees all that was committed anywhere before it was asked for',
    find: 'this.#cohort.reached(roundOf) < this.#round',
    replace: 'this.#cohort.reached(roundOf) < 0',
    tests: [WORLDS],
  },
  {
    name: 'raft: a new leader answers reads before it has committed anything',
    claim: 'a leader knows what is committed only after an entry of its own term',
    find: 'if (!ownCommitted || ',
    replace: 'if ((!ownCommitted && this.#round < 0) || ',
    tests: [WORLDS],
  },
  {
    name: 'raft: a heartbeat commits what may not be in the log of the leader',
    claim: 'a follower commits only what it knows to be the log of its leader',
    find: 'Math.min(index, this.#agreedNow)',
    replace: 'Math.min(index, this.#node.log.last)',
    tests: [SCENES],
  },
  {
    name: 'raft: an old append takes away what came after it',
    claim: 'only entries that contradict the leader are replaced',
    find: 'while (i < entries.length && log.termAt(entries[i]!.index) === entries[i]!.term) i++',
    replace: 'while (i < entries.length && entries[i]!.index <= log.commit) i++',
    tests: [SCENES],
  },
  {
    name: 'raft: voters that hear from their leader help to depose it',
    claim: 'a server that was removed disturbs nobody',
    find: 'this.#election.loyal && !message.handover',
    replace: 'this.#election.loyal && message.handover',
    tests: [SCENES],
  },
  {
    name: 'raft: a leader without a quorum stays',
    claim: 'a leader that no quorum answers steps down within an election timeout',
    find: 'this.#graceTick) < this.#node.limits.electionTicksMin',
    replace: 'this.#graceTick) < 1e9 * this.#node.limits.electionTicksMin',
    tests: [SCENES],
  },
  {
    name: 'raft: looking for agreement, a leader goes back one entry at a time',
    claim: 'a probe for each term that differs is enough',
    find: 'Math.min(reply.index - 1, agree)',
    replace: 'Math.min(reply.index - 1, Math.max(agree, reply.index - 1))',
    tests: [SCENES],
  },
  {
    name: 'raft: an answer to an earlier offer of a snapshot counts for this one',
    claim: 'a late answer says nothing of the snapshot that is on its way',
    find: 'else if (reply.index >= progress.offered && ',
    replace: 'else if (',
    tests: [SCENES],
  },
  {
    name: 'raft: what is there is said only where it is known to be committed',
    claim: 'what a member has already is not offered to it for ever',
    find: 'if (log.termAt(offer.index) === offer.lastTerm) {',
    replace: 'if (log.commit >= offer.index) {',
    tests: [SCENES, 'test/replica/lagging.long.ts'],
  },
  {
    name: 'raft: what was agreed on before a snapshot is taken to be there after it',
    claim: 'messages may come while a snapshot is installed',
    find: 'this.#agreed = this.#node.log.commit',
    replace: 'this.#agreed = logIndex(this.#agreed)',
    tests: [SCENES],
  },
]

const configurations: readonly Mutant[] = [
  {
    name: 'raft: during a change the new majority decides alone',
    claim: 'joint consensus: both majorities decide',
    find: 'Math.min(incoming, this.#majority(this.#outgoing, value))',
    replace: 'Math.max(incoming, this.#majority(this.#outgoing, value))',
    tests: [WORLDS],
  },
  {
    name: 'raft: a member campaigns over a configuration that it has not applied',
    claim: 'nobody counts the votes of the past',
    find: 'this.membership.votes(this.id) && !this.log.reconfigured',
    replace: 'this.membership.votes(this.id)',
    tests: [SCENES],
  },
  {
    name: 'raft: a restarted member takes no notice of a second change in its log',
    claim: 'a second change proves that the first is committed',
    find: 'this.#reconfigurations.at(-2) ?? 0',
    replace: 'this.#reconfigurations.at(-9) ?? 0',
    tests: [SCENES],
  },
  {
    name: 'raft: a second change is proposed before the first is applied',
    claim: 'one change of the configuration at a time',
    find: '++reconfigurations > 1',
    replace: '++reconfigurations > 9',
    tests: [SCENES],
  },
  {
    name: 'raft: a leader that was removed goes on leading',
    claim: 'a leader that is removed steps down once that is committed',
    find: 'if (node.membership.votes(node.id)) return',
    replace: "if (node.role === 'leader') return",
    tests: [SCENES],
  },
  {
    name: 'raft: those who were removed keep to themselves that it is committed',
    claim: 'who stays learns from a refusal what is committed, and can lead',
    find: 'if (log.isCommitNews(commit, commitTerm)) log.commitTo(commit)',
    replace: 'if (log.isCommitNews(commit, commitTerm)) log.commitTo(log.commit)',
    tests: [SCENES],
  },
  {
    name: 'raft: who reads is not told what he must see',
    claim: 'who reads is told with the answer, also while notices are held',
    find: 'if (progress !== undefined && progress.told < index) progress.nudge = true',
    replace: 'if (progress !== undefined && progress.told > index) progress.nudge = true',
    tests: [SCENES],
  },
]

export const raftFaults: readonly Mutant[] = [...promises, ...decisions, ...configurations]
