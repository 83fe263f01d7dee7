import t from 'tap'
import { type Host, OperatedCluster } from './operated-cluster.js'

const NEVER = { mayBootstrap: false } as const

t.test('only a server with a peer port listens before it bootstraps', async (t) => {
  const world = new OperatedCluster()
  world.clientRuns = false
  const [plain, listening, waiting, unreachable] = ['a', 'b', 'c', 'd'].map((name) => world.host(name))
  plain!.start({ alone: true })
  listening!.start({})
  waiting!.start(NEVER)
  unreachable!.start({ alone: true, ...NEVER })
  await world.run(0)
  t.ok(plain!.replica?.ready, 'without one it serves before any time has passed')
  t.match(unreachable!.why, /--bootstrap is never.*give --cluster or --peer-listen/)
  await world.run(2_900)
  t.equal(listening!.why, 'forming: listening for an existing cluster')
  await world.run(300)
  t.ok(listening!.replica?.ready)
  await world.run(5_000)
  t.match(waiting!.why, /waiting to be added/)
})

t.test('wiped members that are restarted with their original flags wait', async (t) => {
  const cases = [
    { title: 'the first of a grown cluster', size: 3, first: 1, wiped: 1, says: /lists n1@.*cluster replace n1/ },
    { title: 'the first of two, whose peer has no leader', size: 2, first: 1, wiped: 1, says: /cluster replace n1/ },
    { title: 'two of three', size: 3, first: 3, wiped: 2, says: /n3@\w+ belongs to the cluster/ },
    { title: 'both founders of five', size: 5, first: 2, wiped: 2, says: /lists n1@/ },
    { title: 'all three founders of five', size: 5, first: 3, wiped: 3, says: /lists n1@/ },
    {
      title: 'all three, with --bootstrap never',
      size: 3,
      first: 3,
      wiped: 3,
      flags: NEVER,
      says: /--bootstrap never/,
    },
    {
      title: 'a partitioned one, with --bootstrap never',
      size: 3,
      first: 1,
      wiped: 1,
      flags: NEVER,
      cut: true,
      says: /never/,
    },
  ]
  for (const { title, size, first, wiped, flags, cut, says } of cases) {
    const world = await OperatedCluster.grown(size, first)
    const hosts = world.hosts.slice(0, wiped)
    for (const host of hosts) host.wipe()
    if (cut) world.network.isolated.add(hosts[0]!.ip)
    await world.run(1_000)
    for (const host of hosts) host.start({ ...host.flags, ...flags })
    await world.run(4_000)
    t.notOk(
      hosts.some(({ replica }) => replica !== null),
      title,
    )
    t.match(hosts[0]!.why, says, title)
  }
})

t.test('a wiped founder does not bootstrap with empty duplicates of the members that still dial it', async (t) => {
  const world = await OperatedCluster.listed(3)
  const first = world.hosts[0]!
  first.wipe()
  const cluster = [first, world.host('n2'), world.host('n3')]
  for (const host of cluster) host.start({ cluster })
  await world.run(5_000)
  t.match(first.why, /listening for an existing cluster/)
})

t.test('one member with --bootstrap never keeps the listed ones from bootstrapping', async (t) => {
  const world = new OperatedCluster()
  const cluster = ['n1', 'n2', 'n3'].map((name) => world.host(name))
  for (const host of cluster) host.start({ cluster, mayBootstrap: host.name !== 'n3' })
  await world.run(5_000)
  t.match(cluster[0]!.why, /n3 runs with --bootstrap never/)
})

t.test('a cluster of one that was bootstrapped during a partition stops permanently when it heals', async (t) => {
  const world = await OperatedCluster.grown(3)
  const first = world.hosts[0]!
  world.clientRuns = false
  first.wipe()
  world.network.isolated.add(first.ip)
  first.start()
  t.ok(await world.until(() => first.replica !== null))
  world.network.isolated.clear()
  t.ok(await world.until(() => first.process === null, 3_000))
  t.match(first.why, /cluster of one.*also lists n1.*cluster replace n1.*"second-cluster"/)
  world.clientRuns = true
  for (const flags of [{}, { alone: true }]) {
    first.start(flags)
    await world.run(0)
    t.match([first.process, first.why], [null, /also lists n1/], 'a restart serves nothing')
  }
  first.wipe()
  first.start(NEVER)
  t.equal(await world.change({ kind: 'replace', member: 'n1' }, 5_000), 'done')
  t.equal(world.members, 'n1 n2 n3')
  await world.expectService()
})

t.test('a restored directory does not serve beside the live cluster', async (t) => {
  for (const place of ['at the old address', 'elsewhere, with the others in --cluster']) {
    const world = await OperatedCluster.listed(3)
    const [old, ...others] = world.hosts as [Host, ...Host[]]
    await world.backup()
    old.kill()
    await world.expectService()
    const host = place === 'at the old address' ? old : world.host('n1')
    await world.restore(host)
    host.start(host === old ? {} : { cluster: [host, ...others] })
    t.ok(await world.until(() => host.process === null), place)
    t.match(host.why, /also lists n1/)
    await world.expectService()
  }
})

t.test('a directory from another cluster, started by mistake, stops no member', async (t) => {
  const other = await OperatedCluster.listed(3)
  const world = await OperatedCluster.listed(3)
  const third = world.hosts[2]!
  other.hosts[2]!.kill()
  third.kill()
  third.disk = other.hosts[2]!.disk
  third.start()
  await world.run(3_000)
  t.equal(world.members, 'n1 n2 n3!')
  t.match(await world.change({ kind: 'replace', member: 'n3' }, 0), /belongs to another cluster/)
  await world.expectService()
})

t.test('a joining directory that is restarted without --cluster does not elect itself', async (t) => {
  const world = await OperatedCluster.listed(3)
  const host = world.host('n4')
  host.start({ ...NEVER, cluster: world.hosts })
  const accept = host.telemetry.log.bind(host.telemetry)
  host.telemetry.log = (level, event, fields) => {
    accept(level, event, fields)
    if (event === 'directory formed') world.network.isolated.add(host.ip)
  }
  t.equal(await world.change({ kind: 'add', member: 'n4', address: host.address }), 'done')
  t.ok(await world.until(() => world.network.isolated.size > 0))
  host.kill()
  host.start({ alone: true })
  await world.run(1_000)
  t.match(host.why, /belongs to a cluster with other members/)
  host.start({})
  await world.run(4_000)
  t.match(host.why, /^joining/)
  world.network.isolated.clear()
  t.equal(await world.change({ kind: 'promote', member: 'n4' }, 5_000), 'done')
})
