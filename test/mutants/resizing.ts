/** Faults that show only where a cluster grows or shrinks. */
import type { Mutant } from './mutant.js'

const RESIZING = ['test/replica/membership/resizing.test.ts', 'test/replica/membership/resizing.long.ts']

export const resizingFaults: readonly Mutant[] = [
  {
    name: 'resizing: who is removed is forgotten before it is told',
    claim: 'a follower that is removed hears that the change is committed',
    find: '    this.#leadership?.pump(false)\n    node.membership',
    replace: '    node.membership',
    tests: ['test/raft/scenarios.test.ts', ...RESIZING],
  },
  {
    name: 'resizing: links to those who go end before they are told',
    claim: 'a member that was removed knows, and lets its clients go at once',
    find: '        this.#links.messages(this.#core.takeMessages())\n        this.#links.keep',
    replace: '        this.#links.keep',
    tests: RESIZING,
  },
  {
    name: 'resizing: who is let go does not hear the last words',
    claim: 'who is no peer any more hears what was said before',
    find: 'if (contact?.finish()) queue',
    replace: 'if (contact?.close()) queue',
    tests: ['test/peers/tcp-transport.test.ts'],
  },
  {
    name: 'resizing: who catches up keeps links with those alone whom an old configuration names',
    claim: 'who joins gets a long log from a leader that the first configurations do not name',
    find: 'peersOf(configuration).includes(self) ? {} : this.#introduced',
    replace: 'peersOf(configuration).length > 0 ? {} : this.#introduced',
    tests: RESIZING,
  },
  {
    name: 'resizing: who knows of one other member alone takes itself for alone',
    claim: 'a member that was killed while it joins starts again',
    find: 'peers.every(({ peer }) => peer === this.#self)) await',
    replace: 'peers.length <= 1) await',
    tests: RESIZING,
  },
  {
    name: 'resizing: who was removed asks nobody where the cluster is',
    claim: 'one that was removed and is started again waits until it is added again',
    find: 'if (!names().includes(self)) {',
    replace: 'if (names().length === 0) {',
    tests: ['test/cli/cluster/membership.long.ts'],
  },
  {
    name: 'resizing: an empty directory bootstraps without listening',
    claim: 'a wiped member does not start a second cluster',
    find: 'this.#mayBootstrap && !listening &&',
    replace: 'this.#mayBootstrap &&',
    tests: ['test/member/second-cluster.test.ts'],
  },
  {
    name: 'resizing: a second cluster serves again after a restart',
    claim: 'a cluster of one that another cluster has claimed stays stopped',
    find: 'await refuseSecondCluster(disk)',
    replace: 'void refuseSecondCluster',
    tests: ['test/member/second-cluster.test.ts'],
  },
  {
    name: 'resizing: an outdated member refuses a leader that it does not know',
    claim: 'a member that was away catches up from a leader that was added meanwhile',
    find: 'this.#contacts.get(hello.from) ?? this.#admitUnknown(hello.from)',
    replace: 'this.#contacts.get(hello.from) ?? null',
    tests: ['test/member/replacement.test.ts'],
  },
]
