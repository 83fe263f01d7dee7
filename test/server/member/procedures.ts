/** The manual's procedures as tables of steps, and a sweep that also skips or repeats each step. */
import type { Test } from 'tap'
import { type Host, OperatedCluster } from './operated-cluster.js'

type Steps = Readonly<Record<string, () => unknown>>

interface Procedure {
  readonly name: string
  readonly sizes: readonly number[]
  /** Default: members that were started with the same `--cluster`. */
  readonly setUp?: (size: number) => Promise<OperatedCluster>
  readonly steps: (sim: OperatedCluster) => Steps
  /** The change in the number of voters. Default: 0. */
  readonly growth?: number
}

const NEVER = { mayBootstrap: false } as const

const replace = (sim: OperatedCluster, { name }: Host, address?: string) =>
  sim.change({ kind: 'replace', member: name, address }, 4_000)

/** Wipes a member, restarts it with `flags` (by default its original ones) and replaces it. */
function wipedSteps(sim: OperatedCluster, host: Host, flags = host.flags): Steps {
  return {
    wipe: () => host.wipe(),
    start: () => host.start(flags),
    // Long enough for it to bootstrap, if it would.
    wait: () => sim.run(3_500),
    replace: () => replace(sim, host),
  }
}

/** Adds the other hosts to a restored or recovered cluster of one. */
async function regrow(sim: OperatedCluster): Promise<void> {
  for (const host of sim.hosts.slice(1)) {
    if (sim.members.split(' ').includes(host.name) && sim.leader?.replica?.status.clusterId.startsWith('restored'))
      continue
    host.wipe()
    host.start({ ...NEVER, cluster: sim.hosts })
    if ((await sim.change({ kind: 'add', member: host.name, address: host.address })) !== 'done') return
    if ((await sim.change({ kind: 'promote', member: host.name })) !== 'done') return
  }
}

async function startFirst(sim: OperatedCluster): Promise<void> {
  const first = sim.hosts[0]!
  first.start()
  await sim.until(() => first.process === null || first.replica !== null)
}

const PROCEDURES: readonly Procedure[] = [
  {
    name: 'add a member',
    sizes: [1, 3, 5],
    growth: 1,
    steps(sim) {
      const host = sim.host(`n${sim.hosts.length + 1}`)
      return {
        start: () => host.start({ ...NEVER, cluster: sim.hosts }),
        add: () => sim.change({ kind: 'add', member: host.name, address: host.address }),
        promote: () => sim.change({ kind: 'promote', member: host.name }),
      }
    },
  },
  {
    name: 'grow a server that was started without a peer port',
    sizes: [1],
    growth: 1,
    async setUp() {
      const sim = new OperatedCluster()
      sim.host('n1').start({ alone: true })
      await sim.expectService()
      return sim
    },
    steps(sim) {
      const [first, second] = [sim.hosts[0]!, sim.host('n2')]
      return {
        stop: () => first.stop(),
        'start with --peer-listen': () => first.start({}),
        'start the new member': () => second.start({ ...NEVER, cluster: sim.hosts }),
        add: () => sim.change({ kind: 'add', member: 'n2', address: second.address }),
        promote: () => sim.change({ kind: 'promote', member: 'n2' }),
      }
    },
  },
  ...(['the leader', 'a follower'] as const).map(
    (whom): Procedure => ({
      name: `remove ${whom}`,
      sizes: [3, 5],
      growth: -1,
      steps(sim) {
        const host = sim.hosts.find((one) => (one === sim.leader) === (whom === 'the leader'))!
        return { remove: () => sim.change({ kind: 'remove', member: host.name }), stop: () => host.stop() }
      },
    }),
  ),
  {
    name: 'replace a wiped leader, restarted with --bootstrap never',
    sizes: [3, 5],
    steps: (sim) => wipedSteps(sim, sim.leader!, { ...NEVER, cluster: sim.hosts }),
  },
  {
    name: 'replace the wiped founder, restarted with the original --cluster',
    sizes: [3, 5],
    steps: (sim) => wipedSteps(sim, sim.hosts[0]!),
  },
  {
    name: 'replace the wiped first server of a grown cluster, restarted with only --peer-listen',
    sizes: [3, 5],
    setUp: (size) => OperatedCluster.grown(size),
    steps: (sim) => wipedSteps(sim, sim.hosts[0]!),
  },
  {
    name: 'replace a member on another machine',
    sizes: [3, 5],
    steps(sim) {
      const [first, old, ...others] = sim.hosts as [Host, Host, ...Host[]]
      const host = sim.host(old.name)
      return {
        'stop the old one': () => old.kill(),
        start: () => host.start({ ...NEVER, cluster: [first, host, ...others] }),
        replace: () => replace(sim, host, host.address),
      }
    },
  },
  {
    name: 'auto-replace a wiped member',
    sizes: [3, 5],
    setUp: (size) => OperatedCluster.listed(size, { autoReplace: true }),
    steps(sim) {
      const host = sim.leader!
      return {
        wipe: () => host.wipe(),
        start: () => host.start(),
        wait: () => sim.until(() => sim.isHealthy, 35_000),
      }
    },
  },
  {
    name: 'move a member',
    sizes: [1, 3],
    steps(sim) {
      const [old, ...others] = sim.hosts as [Host, ...Host[]]
      const host = sim.host(old.name)
      return {
        stop: () => old.stop(),
        'move the directory'() {
          if (old.process === null) host.disk = old.disk
        },
        start: () => host.start({ ...NEVER, cluster: [host, ...others] }),
      }
    },
  },
  {
    name: 'maintain the leader',
    sizes: [1, 3, 5],
    steps(sim) {
      const host = sim.leader!
      const next = sim.hosts.find((one) => one !== host) ?? host
      return {
        transfer: () => sim.change({ kind: 'transfer', member: next.name }),
        stop: () => host.stop(),
        start: () => host.start(),
      }
    },
  },
  {
    name: 'restart one member after the other',
    sizes: [1, 3, 5],
    steps(sim) {
      const restart = (host: Host) => async () => {
        await host.stop()
        host.start()
        await sim.allReady()
      }
      const [first, ...others] = sim.hosts as [Host, ...Host[]]
      return {
        stop: () => first.stop(),
        start: () => first.start(),
        'wait for readiness': () => sim.allReady(),
        async 'restart the others'() {
          for (const host of others) await restart(host)()
        },
      }
    },
  },
  {
    name: 'restore a backup',
    sizes: [1, 3, 5],
    steps(sim) {
      const [first, ...others] = sim.hosts as [Host, ...Host[]]
      return {
        backup: () => sim.backup(),
        'stop the first member': () => first.stop(),
        'stop the others': () => others.forEach((host) => void host.kill()),
        restore: () => sim.restore(first),
        start: () => startFirst(sim),
        'add the others': () => regrow(sim),
      }
    },
  },
  {
    name: 'recover from a lost majority',
    sizes: [3, 5],
    steps(sim) {
      const [first, ...others] = sim.hosts as [Host, ...Host[]]
      return {
        // Of five, one more survives and keeps dialing.
        'lose the majority': () => others.slice(0, (sim.hosts.length + 1) / 2).forEach((host) => void host.wipe()),
        stop: () => first.kill(),
        recover: () => sim.recover(first),
        start: () => startFirst(sim),
        'add the others': () => regrow(sim),
      }
    },
  },
]

interface Mistake {
  readonly kind: 'forgotten' | 'repeated'
  readonly step: string
}

/** Checks after every step that the client saw no conflict, and that a running majority serves and has lost nothing. */
async function follow(t: Test, procedure: Procedure, size: number, mistake?: Mistake): Promise<readonly string[]> {
  const sim = await (procedure.setUp ?? OperatedCluster.listed)(size)
  const steps = procedure.steps(sim)
  for (const [name, step] of Object.entries(steps)) {
    const times = name !== mistake?.step ? 1 : mistake.kind === 'forgotten' ? 0 : 2
    for (let n = 0; n < times; n++) {
      await step()
      await sim.run(100)
      if (sim.hasMajority) await sim.expectService()
    }
  }
  const title = mistake === undefined ? 'as documented' : `"${mistake.step}" ${mistake.kind}`
  if (mistake?.kind === 'forgotten') t.pass(title)
  else t.match(sim.members, new RegExp(`^n\\d( n\\d){${size + (procedure.growth ?? 0) - 1}}$`), title)
  return Object.keys(steps)
}

/** One test per procedure and size. */
export function sweep(t: Test, sizes: readonly number[]): void {
  for (const procedure of PROCEDURES) {
    for (const size of procedure.sizes.filter((one) => sizes.includes(one))) {
      t.test(`${procedure.name}: cluster of ${size}`, async (t) => {
        const steps = await follow(t, procedure, size)
        for (const step of steps)
          for (const kind of ['forgotten', 'repeated'] as const) await follow(t, procedure, size, { kind, step })
      })
    }
  }
}
