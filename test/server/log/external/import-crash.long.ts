/** `--etcd-import` on the model, killed at each of its writes: there are never two clusters, and nothing is lost. */
import type { Transaction } from '@leasehold/server/ports'
import t, { type Test } from '#tap'
import { acquire, history } from '../../replica/support/commands.js'
import { type EngineCluster, KEYS } from './support/cluster.js'
import { allKeys, beforeImport, IMPORT, launch, outcomeOf, stateOf } from './support/import.js'
import type { Member } from './support/member.js'

const NAMES = ['a', 'b', 'c']

/** The directory of a server that was killed with entries after its checkpoint. */
const original = await (async () => {
  const { cluster, server } = await beforeImport(t)
  // Every cluster has the same seed, and later processes must not draw this one's nonce.
  cluster.random.bytes(10_000)
  await outcomeOf(server, null)
  const commands = NAMES.map((name) => acquire(name, 'h', { ttlMs: 3_600_000 }))
  await cluster.until(Promise.all(commands.map((command) => server.submit(command).last)))
  const events = await history(server)
  server.kill()
  return { disk: server.disk, events, clusterId: server.replica.status.clusterId }
})()

interface Crash {
  readonly cluster: EngineCluster
  readonly server: Member
  /** The write that the process was about to make. */
  readonly step: string
  /** Its transactions that write. If the step is one, it is the last, and etcd has not received it yet. */
  readonly sent: readonly Transaction[]
}

const isWrite = ({ success }: Transaction): boolean => success.some(({ kind }) => kind !== 'get')

/** Kills an import just before its nth write to the disk or etcd. Null if it serves before that. */
async function crashBefore(t: Test, nth: number): Promise<Crash | null> {
  const { cluster, server } = await beforeImport(t, original.disk)
  const sent: Transaction[] = []
  const steps: string[] = []
  const onWrite = (step: string): void => {
    if (steps.push(step) === nth) server.kill()
  }
  server.disk.before = (step) => onWrite(`the disk's ${'name' in step ? step.name : step.kind}`)
  cluster.etcdClient(launch(server, IMPORT)).intercept = (transaction) => {
    if (!isWrite(transaction) || server.state === 'stopped') return 'normal'
    sent.push(transaction)
    onWrite(`${transaction.success[0]!.kind} ${transaction.success[0]!.key}`)
    return 'normal'
  }
  await cluster.waitFor('it is killed, or serves', () => server.state === 'stopped' || server.ready)
  server.disk.before = () => {}
  if (server.state !== 'stopped') return null
  await cluster.advance(10)
  return { cluster, server, step: steps.at(-1)!, sent }
}

/** Starts an empty member that may create a cluster, unless it could do so for lack of any sign of the import. */
async function addBystander(t: Test, { cluster, server, step }: Crash): Promise<Member> {
  const bystander = launch(cluster.add(), allKeys(cluster).length === 0 ? IMPORT : { mayBootstrap: true })
  await cluster.advance(100)
  const joined = (await bystander.disk.list()).includes('on-etcd')
  if (joined) t.equal(await stateOf(server.disk), 'done', `a member joins only a finished import, killed at ${step}`)
  return bystander
}

async function assertNothingLost(t: Test, member: Member, more: readonly string[], when: string): Promise<void> {
  const names = [...NAMES, ...more]
  const held = await member.held(names)
  const events = await history(member)
  const found = {
    clusterId: member.replica.status.clusterId,
    held: held.length,
    hash: events[original.events.length - 1]?.hash,
  }
  t.same(found, { clusterId: original.clusterId, held: names.length, hash: original.events.at(-1)!.hash }, when)
}

async function repeatImport(t: Test, { cluster, server }: Crash, bystander: Member, more: string[], when: string) {
  t.equal(await outcomeOf(server, IMPORT), 'serves', when)
  await cluster.settled()
  for (const member of [server, bystander]) await assertNothingLost(t, member, more, `${member.name}, ${when}`)
}

const inOtherEtcd = async ({ cluster, server }: Crash): Promise<string> => {
  cluster.nodes = [cluster.createEtcd('beef')]
  const outcome = await outcomeOf(server, IMPORT)
  cluster.nodes = [cluster.etcd]
  return outcome
}

const SERVES = /^serves$/
const NO_LOG = /but etcd has no log under/
const ELSEWHERE = /but etcd has no log under|was imported into \/other\/, not \/leasehold\//
const MISTAKES = [
  {
    name: 'the old command line',
    run: ({ server }: Crash) => outcomeOf(server, null),
    expected: { unmarked: SERVES, importing: /is being imported into etcd/, done: /belongs to a cluster on etcd/ },
    imports: false,
  },
  {
    name: 'the same etcd without the flag',
    run: ({ server }: Crash) => outcomeOf(server, {}),
    expected: { unmarked: /start its only member with --etcd-import/, importing: SERVES, done: SERVES },
    imports: false,
  },
  {
    name: 'another prefix',
    run: ({ server }: Crash) => outcomeOf(server, { ...IMPORT, prefix: '/other/' }),
    expected: {
      unmarked: SERVES,
      importing: /into \/leasehold\/ of etcd e7cd .*not into \/other\//,
      done: /was imported into \/leasehold\/, not \/other\//,
    },
    imports: true,
  },
  {
    name: 'another etcd',
    run: inOtherEtcd,
    expected: { unmarked: SERVES, importing: /of etcd e7cd .*not into etcd beef/, done: NO_LOG },
    imports: true,
  },
] as const

for (const { name, run, expected, imports } of MISTAKES)
  t.test(`a crash at each write, then ${name}, then the import again`, async (t) => {
    const states = new Set<string>()
    for (let nth = 1, crash = await crashBefore(t, nth); crash !== null; crash = await crashBefore(t, ++nth)) {
      const { cluster, server, step } = crash
      const state = await stateOf(server.disk)
      const when = `killed at ${step}, while ${state}`
      states.add(state)
      const bystander = await addBystander(t, crash)
      const outcome = await run(crash)
      t.match(outcome, expected[state], when)
      const more = outcome === 'serves' ? ['meanwhile'] : []
      if (outcome === 'serves') await server.acquire('meanwhile')
      if (outcome === 'serves' && imports) {
        await assertNothingLost(t, server, more, when)
        server.kill()
        t.match(await outcomeOf(server, IMPORT), ELSEWHERE, `it is imported only once, ${when}`)
        t.equal(bystander.state, 'starting', `the first prefix cannot be joined, ${when}`)
      } else {
        server.kill()
        await repeatImport(t, crash, bystander, more, when)
      }
      await cluster.close()
    }
    t.same([...states], ['unmarked', 'importing', 'done'])
  })

t.test('a crash at each write, then a cancellation', async (t) => {
  for (let nth = 1, crash = await crashBefore(t, nth); crash !== null; crash = await crashBefore(t, ++nth)) {
    const { cluster, server, step, sent } = crash
    const isDone = (await stateOf(server.disk)) === 'done'
    server.disk.damageFile('import-target', null)
    t.match(await outcomeOf(server, null), isDone ? /belongs to a cluster on etcd/ : SERVES, `killed at ${step}`)
    for (const transaction of sent) cluster.etcd.execute(transaction)
    const bystander = await addBystander(t, crash)
    if (!isDone) {
      await server.acquire('meanwhile')
      await cluster.advance(2_500)
      t.equal(bystander.state, 'starting', 'what is left in etcd cannot be joined')
      server.kill()
      bystander.kill()
      cluster.etcd.delete({ key: '/', end: '0' })
      launch(bystander, IMPORT)
    }
    await repeatImport(t, crash, bystander, isDone ? [] : ['meanwhile'], `killed at ${step}`)
    await cluster.close()
  }
})

t.test("a crash at each transaction, which etcd executes during or after the next attempt's", async (t) => {
  let runs = 0
  for (let nth = 1, crash = await crashBefore(t, nth); crash !== null; crash = await crashBefore(t, ++nth)) {
    // Such a deletion only confirms a read.
    if (!crash.step.includes(KEYS.prefix) || crash.step.endsWith(KEYS.probe)) continue
    for (let delay = 0, arrived = true; arrived; delay++, runs++) {
      const { cluster, server, step, sent } = (await crashBefore(t, nth))!
      // Earlier transactions may have been sent twice, so they arrive again too.
      const arrive = (): void => {
        for (const transaction of sent.toReversed()) cluster.etcd.execute(transaction)
      }
      let writes = 0
      cluster.etcdClient(launch(server, IMPORT)).intercept = (transaction) => {
        if (isWrite(transaction) && cluster.etcd.get(KEYS.log).length === 0 && writes++ >= delay) arrive()
        return 'normal'
      }
      await cluster.settled()
      arrived = writes > delay
      arrive()
      const newcomer = launch(cluster.add(), IMPORT)
      await cluster.settled()
      await assertNothingLost(t, newcomer, [], `${step} arrives after ${delay} more writes`)
      await cluster.close()
    }
    await crash.cluster.close()
  }
  t.ok(runs > 50, `${runs} orders`)
})
