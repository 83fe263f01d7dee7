import {
  type Command,
  type Configuration,
  checkConfiguration,
  INTERNAL_OP,
  logIndex,
  type PeerId,
  term,
} from '@leasehold/protocol'
import type { LogStatus } from '@leasehold/server/log'
import { REPLICA_LIMITS } from '@leasehold/server/replica'
import { Reconfigurer } from '#server/replica/membership/reconfigurer.js'
import t from '#tap'

const configurationOf = (voters: PeerId[], learners: PeerId[] = [], outgoing: PeerId[] = []): Configuration => {
  const addresses = Object.fromEntries([...voters, ...learners, ...outgoing].map((peer) => [peer, `${peer}:7421`]))
  return checkConfiguration({ voters, learners, outgoing, addresses })
}

/** A fake of the leader's log and state machine. */
class Leader {
  leading = true
  mayReconfigure = true
  configuration: Configuration | null = configurationOf(['n1@a', 'n2@b', 'n3@c'])
  members: { id: string; peerUrl: string }[] = []
  nowMs = 0
  readonly proposals: Configuration[] = []
  readonly reconfigurer = new Reconfigurer({
    log: this as never,
    state: () => this as never,
    nowMs: () => this.nowMs,
    propose: (command: Command) => {
      if (command.op !== INTERNAL_OP.configure) throw new Error('unexpected command')
      this.proposals.push(command.configuration)
    },
  })

  get status(): LogStatus {
    const peers = Object.entries(this.configuration?.addresses ?? {}).map(([peer, address]) => {
      return { peer, address, voter: true, match: logIndex(10), active: true, replication: 'caughtUp' as const }
    })
    return {
      term: term(1),
      role: 'leader',
      leader: 'n1',
      commitIndex: logIndex(10),
      firstIndex: logIndex(1),
      lastIndex: logIndex(10),
      peers,
    }
  }

  /** Commits and applies the last proposal. */
  apply(): void {
    this.configuration = this.proposals.at(-1)!
    this.reconfigurer.onApplied()
  }
}

t.test('a voter change completes when the joint configuration ends', async (t) => {
  const leader = new Leader()
  let done = false
  const change = leader.reconfigurer.change({ kind: 'remove', member: 'n3' }).then(() => {
    done = true
  })
  t.same(leader.proposals[0]?.outgoing, ['n1@a', 'n2@b', 'n3@c'])
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 1, 'nothing more before it is applied')
  leader.apply()
  await Promise.resolve()
  t.notOk(done)
  leader.mayReconfigure = false
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 1, 'nor before the log allows it')
  leader.mayReconfigure = true
  leader.reconfigurer.tick()
  t.same(leader.proposals[1], configurationOf(['n1@a', 'n2@b']))
  leader.apply()
  await change
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 2)
})

t.test('a change that is already done proposes nothing', async (t) => {
  const leader = new Leader()
  await leader.reconfigurer.change({ kind: 'promote', member: 'n2' })
  t.same(leader.proposals, [])
})

t.test('a new leader completes a joint configuration that its predecessor began', async (t) => {
  const leader = new Leader()
  leader.configuration = configurationOf(['n1@a', 'n2@b'], [], ['n1@a', 'n2@b', 'n3@c'])
  leader.reconfigurer.onLeaderChange()
  leader.reconfigurer.tick()
  t.same(leader.proposals, [configurationOf(['n1@a', 'n2@b'])])
})

t.test('only the leader accepts changes, one at a time', async (t) => {
  const leader = new Leader()
  const add = { kind: 'add', peer: 'n4@d', address: 'n4:1' } as const
  leader.mayReconfigure = false
  await t.rejects(leader.reconfigurer.change(add), { code: 'MEMBERSHIP_CONFLICT' })
  leader.mayReconfigure = true
  const first = leader.reconfigurer.change(add)
  await t.rejects(leader.reconfigurer.change({ kind: 'remove', member: 'n3' }), { code: 'MEMBERSHIP_CONFLICT' })
  leader.apply()
  await first
  await t.rejects(leader.reconfigurer.change({ kind: 'remove', member: 'n9' }), { code: 'MEMBER_NOT_FOUND' })
  leader.leading = false
  await t.rejects(leader.reconfigurer.change(add), { code: 'NO_QUORUM' })
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 1)
})

t.test('a pending change fails on a leader change, a timeout or a shutdown', async (t) => {
  const ends: [(leader: Leader) => void, string][] = [
    [(leader) => leader.reconfigurer.onLeaderChange(), 'OUTCOME_UNKNOWN'],
    [
      (leader) => {
        leader.nowMs = REPLICA_LIMITS.changeMsMax
        leader.reconfigurer.tick()
      },
      'OUTCOME_UNKNOWN',
    ],
    [(leader) => leader.reconfigurer.close(), 'SHUTTING_DOWN'],
  ]
  for (const [end, code] of ends) {
    const leader = new Leader()
    const change = leader.reconfigurer.change({ kind: 'remove', member: 'n3' })
    end(leader)
    await t.rejects(change, { code })
  }
})

t.test('the leader proposes the new address of a member once', async (t) => {
  const leader = new Leader()
  leader.members = [{ id: 'n2', peerUrl: 'elsewhere:7421' }]
  leader.reconfigurer.tick()
  t.equal(leader.proposals[0]?.addresses['n2@b'], 'elsewhere:7421')
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 1)
  leader.apply()
  leader.reconfigurer.tick()
  t.equal(leader.proposals.length, 1)
})
