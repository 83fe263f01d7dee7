/**
 * The manual's ways to restore or move a cluster, and the mistakes that an operator can make in each. After any one of
 * them, and the return of old members with their old settings, a lease has one holder and a cluster can serve.
 * A step that only checks something is tested with what it must catch.
 */
import type { Test } from '#tap'
import { waitFor } from '../../support/until.js'
import { commandsUnder, Rehearsal, stepsUnder } from './rehearsal.js'
import { missingProgram } from './walk.js'

const ETCD_PAGE = 'docs/appendix/etcd-setup.md'
const RAFT_PAGE = 'docs/appendix/recovery.md'
/** The sections that end with three members on etcd, and a backup. */
const ETCD_SETUP = ['Create certificates', 'Start a server', 'Start etcd', 'Move the server', 'Check the cluster']
const FIRST = '127.0.0.1:7420'
const PEERS = 'n1=127.0.0.1:7421,n2=127.0.0.1:7423,n3=127.0.0.1:7425'

type Edit = (commands: readonly string[]) => readonly string[]

/**
 * | outcome | the operator, who stops at the first command that fails, |
 * |---|---|
 * | `serves` | ends with a cluster that serves |
 * | `resumes` | ends with none, and gets one by going on from the mistake |
 * | `stops` | is stopped while the old cluster can still serve |
 * | `splits` | ends with two clusters. That takes two mistakes, and shows that the test would notice |
 */
type Outcome = 'serves' | 'resumes' | 'stops' | 'splits'

/** To resume, the operator kills the members, runs `commands`, and goes on from the mistake. */
type Case = readonly [outcome: Outcome, edit: Edit, ...commands: string[]]

export interface Recovery {
  readonly page: string
  readonly heading: string
  readonly keepsId: boolean
  /** Starts the old cluster, with the lease `billing/leader`. */
  readonly setUp: (rehearsal: Rehearsal) => Promise<unknown>
  /** Starts one old member with its directory, and one with an empty directory. */
  readonly oldMembers: readonly string[]
  readonly cases: Readonly<Record<string, Case>>
}

function replacing(pattern: RegExp, replace: (command: string) => readonly string[]): Edit {
  return (commands) => {
    if (!commands.some((command) => pattern.test(command))) throw new Error(`no command matches ${pattern}`)
    return commands.flatMap((command) => (pattern.test(command) ? replace(command) : command))
  }
}

const without = (pattern: RegExp): Edit => replacing(pattern, () => [])
const both =
  (first: Edit, second: Edit): Edit =>
  (commands) =>
    second(first(commands))
const ignoringFailure = (command: string): string => (/^start |&$/.test(command) ? command : `${command}; :`)
const twice: Edit = (commands) => commands.flatMap((command) => [command, ignoringFailure(command)])
/** Repeats the changes to etcd and to the settings once the new cluster serves. */
const retiringAgain: Edit = (commands) => [
  ...commands,
  ...commands.filter((command) => /etcdctl (del|role)|^sed /.test(command)).map(ignoringFailure),
]
const impatiently = replacing(/recover etcd/, (command) => [`${command} --wait 2s`])

const etcdSetupSteps = () => ETCD_SETUP.flatMap((heading) => stepsUnder(ETCD_PAGE, heading))

const ON_ETCD = {
  async setUp(rehearsal: Rehearsal): Promise<void> {
    await rehearsal.follow(etcdSetupSteps())
    await rehearsal.run(`pid=$(cat n2/owner) && kill -STOP $pid && mkdir forgotten &&
      cp -r n2 *.crt *.key leasehold.env forgotten && rm forgotten/n2/owner && kill -CONT $pid`)
  },
  oldMembers: ['cd forgotten', 'start n2 127.0.0.1:7434', 'start n1 127.0.0.1:7436', 'cd ..'],
} as const

const RETIRING: Recovery['cases'] = {
  'the prefix is not deleted': ['serves', without(/etcdctl del/)],
  'its permission is not revoked': ['serves', without(/revoke-permission/)],
  'the prefix is neither deleted nor revoked': ['splits', without(/etcdctl del|revoke-permission/)],
  'every command is repeated': ['serves', both(twice, retiringAgain)],
}

export const RESTORE_ON_ETCD: Recovery = {
  ...ON_ETCD,
  page: ETCD_PAGE,
  heading: 'Restore a backup',
  keepsId: false,
  cases: {
    ...RETIRING,
    'the backup is damaged': ['stops', replacing(/--verify/, (verify) => ['truncate -s -1 cluster.backup', verify])],
    'the members keep running': ['resumes', without(/^stop /), 'kill -9 $(cat old/n?/owner); rm -rf n1 n2 n3'],
    'their directories stay': ['stops', without(/ mv /)],
    'nothing is restored': ['resumes', without(/leasehold restore/)],
    'the new prefix is not granted': ['resumes', without(/grant-permission/)],
    'the shared settings keep the old prefix': ['resumes', without(/^sed /)],
    'only the restored member gets the new prefix': [
      'serves',
      both(
        without(/^sed /),
        replacing(/^start n1/, (start) => [`${start} --etcd-prefix /leasehold/restored/`]),
      ),
    ],
    'the restored member is not started': ['resumes', without(/^start n1/)],
    'the backup is restored on Raft': [
      'serves',
      both(
        without(/grant-permission|^start n[23]/),
        replacing(/^sed /, () => [
          'sed -i /^LEASEHOLD_ETCD/d leasehold.env',
          `echo LEASEHOLD_CLUSTER=${PEERS} >> leasehold.env`,
        ]),
      ),
    ],
  },
}

export const MOVE_ETCD: Recovery = {
  ...ON_ETCD,
  page: ETCD_PAGE,
  heading: 'Move etcd',
  keepsId: true,
  cases: {
    ...RETIRING,
    // An old member halts once it reaches one that is ahead of its etcd, so the moved members get other addresses.
    'the prefix is neither deleted nor revoked': [
      'splits',
      both(
        without(/etcdctl del|revoke-permission/),
        replacing(/^start n/, (start) => [
          start.replace(/n(\d) \S+/, (member, n) => `${member} --peer-listen 127.0.0.1:${7_437 + Number(n)}`),
        ]),
      ),
    ],
    'the members keep running': [
      'stops',
      both(
        without(/stop n1/),
        replacing(/snapshot save/, (save) => [save, 'leasehold lease acquire late']),
      ),
    ],
    'no snapshot is taken': ['stops', without(/save \$saved/)],
    'the new etcd is empty': ['stops', without(/restore \$saved/)],
    'the shared settings keep the old etcd': ['resumes', both(without(/^sed .*leasehold.env/), impatiently)],
    'a member is not started': ['resumes', both(without(/^start n2/), impatiently), `start n1 ${FIRST}`],
    'the move is not confirmed': [
      'resumes',
      without(/recover etcd/),
      `start n1 ${FIRST}`,
      'start n2 127.0.0.1:7422',
      'start n3 127.0.0.1:7424',
    ],
  },
}

export const RESTORE_ON_RAFT: Recovery = {
  page: RAFT_PAGE,
  heading: 'Restore on Raft',
  keepsId: false,
  async setUp(rehearsal: Rehearsal): Promise<void> {
    await rehearsal.run(
      "leasehold dev > dev.log 2>&1 &\nuntil grep -qs 'all members serve' dev.log; do sleep 0.2; done",
    )
    await rehearsal.follow(stepsUnder(RAFT_PAGE, 'Set up a practice cluster'))
  },
  oldMembers: [
    `leasehold serve --name n2 --data $(ls -d */n2) --listen 127.0.0.1:7422 --cluster ${PEERS} > n2.log &`,
    `leasehold serve --name n3 --data empty --listen 127.0.0.1:7424 --cluster ${PEERS} > n3.log &`,
  ],
  cases: {
    'every command is repeated': ['serves', twice],
    'the members keep running': ['resumes', without(/^kill/), 'kill -9 $(cat old/n?/owner)'],
    'their directories stay': ['serves', without(/^mv /)],
    'nothing is restored': ['resumes', without(/leasehold restore/)],
    '--bootstrap stays auto': ['serves', replacing(/^leasehold serve/, (serve) => [serve.replace('never', 'auto')])],
  },
}

async function check(t: Test, recovery: Recovery, [outcome, edit, ...cleanUp]: Case): Promise<void> {
  const rehearsal = await Rehearsal.start(t)
  await recovery.setUp(rehearsal)
  const state = async () => ({
    clusterId: await rehearsal.read(FIRST, '/v1/cluster', 'clusterId'),
    token: await rehearsal.read(FIRST, '/v1/leases/billing%2Fleader', 'token'),
  })
  const before = await state()
  t.type(before.token, 'number')
  const documented = commandsUnder(recovery.page, recovery.heading)
  const commands = edit(documented)
  let failed: string | null = null
  for (const command of commands) if (failed === null && !(await rehearsal.attempt(command))) failed = command

  if (outcome === 'stops') {
    t.type(failed, 'string', `a command fails: ${failed}`)
    await rehearsal.attempt(`start n1 ${FIRST}`)
    return void t.same(await state(), before, 'the old cluster is intact')
  }
  if (outcome !== 'resumes') {
    t.equal(failed, null, 'no command fails')
    await state()
  }
  for (const command of recovery.oldMembers) await rehearsal.attempt(command)
  if (outcome === 'splits')
    return void (await t.resolves(waitFor('two holders', async () => (await rehearsal.countHolders()) === 2)))
  if (outcome === 'resumes') {
    t.ok((await rehearsal.countHolders()) <= 1, 'a lease has at most one holder after the mistake')
    await rehearsal.killMembers()
    const mistakeAt = documented.findIndex((command, at) => command !== commands[at])
    for (const command of [...cleanUp, ...documented.slice(mistakeAt)]) await rehearsal.attempt(command)
  }
  const after = await state()
  t.equal(await rehearsal.countHolders(), 1, 'a lease has one holder')
  t.equal(after.token, before.token, 'the cluster serves the old lease')
  t.equal(after.clusterId === before.clusterId, recovery.keepsId, 'under the right ID')
}

/** Registers a test for each of the named cases, by default for all. */
export function rehearse(t: Test, recovery: Recovery, titles: readonly string[] = Object.keys(recovery.cases)): void {
  const { page, heading, cases } = recovery
  const skip = missingProgram([...stepsUnder(page, heading), ...(page === RAFT_PAGE ? [] : etcdSetupSteps())])
  for (const title of titles)
    void t.test(`${page}, "${heading}": ${title}`, { skip, timeout: 600_000 }, (t) => check(t, recovery, cases[title]!))
}
