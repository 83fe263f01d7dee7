/**
 * The chart against a real Kubernetes control plane. No pod runs: statuses are reported for them, and the last test
 * runs a member and its Jobs as local processes.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parse } from 'yaml'
import t, { type Test } from '#tap'
import { blocksOf } from '../docs/tour/blocks.js'
import { eventually } from '../server/log/etcd/real/deployment.js'
import { inProcess, startLeasehold } from '../support/process.js'
import { freePorts } from '../support/system/ports.js'
import { ControlPlane, controlPlaneMissing } from './control-plane.js'
import { LocalPod } from './local-pod.js'
import { outputOf } from './programs.js'
import { CHART, type KubeObject, RELEASED_CHART, REQUIRED_VALUES, render, spreadOf } from './render.js'
import { SHAPES, type Shape } from './shapes.js'
import { StatusReporter } from './status-reporter.js'

const ROOT = join(CHART, '..', '..', '..')
const MANUAL = readFileSync(join(ROOT, 'docs/run/kubernetes.md'), 'utf8')
const APPENDIX = readFileSync(join(ROOT, 'docs/appendix/kubernetes.md'), 'utf8')
const sectionOf = (page: string, heading: string): string =>
  new RegExp(`^## ${heading}$.*?(?=^## )`, 'ms').exec(page)![0]
/** The sections that do not continue from the page's install. `moved` has the resulting replicas and flags. */
const MOVES = {
  postgres: {
    section: sectionOf(APPENDIX, 'Move to PostgreSQL'),
    address: 'postgres.url=postgres://a/b',
    place: 'postgres.schema',
    moved: [2, /--postgres-schema=leasehold --postgres-password-file=/],
  },
  etcd: {
    section: sectionOf(APPENDIX, 'Move to etcd'),
    address: 'etcd.endpoints={http://a:1}',
    place: 'etcd.prefix',
    moved: [3, /--etcd-prefix=\/leasehold\/prod\//],
  },
} as const
const WAIT = ['--wait', '--wait-for-jobs', '--timeout=150s']
const CUSTOM_KINDS = [
  ['cert-manager.io', 'Certificate'],
  ['monitoring.coreos.com', 'ServiceMonitor'],
  ['monitoring.coreos.com', 'PrometheusRule'],
] as const

let plane: ControlPlane
let reporter: StatusReporter
let scratch: string

/** Makes the API server know a kind. It does not validate the kind's fields. */
async function defineKind(group: string, kind: string): Promise<void> {
  const plural = `${kind.toLowerCase()}s`
  const schema = { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } }
  const versions = [{ name: 'v1', served: true, storage: true, schema }]
  await plane.request('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', {
    metadata: { name: `${plural}.${group}` },
    spec: { group, scope: 'Namespaced', names: { kind, plural }, versions },
  })
  await eventually(
    () => plane.request('GET', `/apis/${group}/v1/${plural}`),
    ({ status }) => status === 200,
  )
}

async function list(namespace: string, kind: string, component: string): Promise<KubeObject[]> {
  const query = `labelSelector=app.kubernetes.io/component=${component}`
  return (await plane.request('GET', `/api/v1/namespaces/${namespace}/${kind}?${query}`)).body.items
}

/** Resolves with the newest pod whose name has this prefix, once the API server has admitted one. */
async function podOf(namespace: string, prefix: string): Promise<KubeObject> {
  const matches = ({ metadata }: KubeObject) => metadata.namespace === namespace && metadata.name.startsWith(prefix)
  return (await eventually(async () => [...reporter.pods.values()].findLast(matches), Boolean))!
}

const statefulSetOf = async (namespace: string): Promise<KubeObject> =>
  (await plane.request('GET', `/apis/apps/v1/namespaces/${namespace}/statefulsets/leasehold`)).body

const rolledOut = (namespace: string): Promise<KubeObject> =>
  eventually(
    () => statefulSetOf(namespace),
    ({ spec, status }) => status.readyReplicas === spec.replicas && status.currentRevision === status.updateRevision,
  )

/** Creates a Job from a CronJob, as its schedule would, and resolves with the pod. */
async function trigger(namespace: string, cronJob: string): Promise<KubeObject> {
  const batch = `/apis/batch/v1/namespaces/${namespace}`
  const { spec } = (await plane.request('GET', `${batch}/cronjobs/${cronJob}`)).body.spec.jobTemplate
  await plane.request('POST', `${batch}/jobs`, { metadata: { name: 'scheduled' }, spec })
  return podOf(namespace, 'scheduled')
}

/** The --bootstrap of a member that starts now. */
async function bootstrapOf(namespace: string): Promise<string> {
  let value = 'auto'
  for (const { configMapRef } of (await podOf(namespace, 'leasehold-0')).spec.containers[0].envFrom) {
    const { body } = await plane.request('GET', `/api/v1/namespaces/${namespace}/configmaps/${configMapRef.name}`)
    value = body.data?.LEASEHOLD_BOOTSTRAP ?? value
  }
  return value
}

/** Runs the script of the bootstrap Job with the Job's own token, and so within its Role. */
async function checkBootstrap(t: Test): Promise<void> {
  const namespace = 'bootstrap'
  const values = { ...REQUIRED_VALUES, mode: 'single' }
  const helm = (...args: string[]) => plane.helm([...args, '--namespace', namespace], JSON.stringify(values))
  const upgrade = (...flags: string[]) => helm('upgrade', '--install', 'leasehold', CHART, '--values', '-', ...flags)
  const configMaps = `/api/v1/namespaces/${namespace}/configmaps`

  reporter.paused.add(namespace)
  await upgrade('--create-namespace')
  const job = new LocalPod(plane, await podOf(namespace, 'leasehold-bootstrap'), scratch)
  await eventually(
    () => plane.request('GET', `${configMaps}/kube-root-ca.crt`),
    ({ status }) => status === 200,
  )
  await job.mount()
  const { args, env } = job.commands({ 'https://kubernetes.default.svc': plane.url })[0]!
  const script = spawn(process.execPath, ['--input-type=module', '--eval', ...args], { env })
  t.teardown(() => void script.kill('SIGKILL'))
  const exited = once(script, 'exit')
  t.equal(String(await once(script.stdout, 'data')), 'waiting for a ready member\n')
  t.equal(await bootstrapOf(namespace), 'auto', 'a cluster may form until a member is ready')
  reporter.paused.delete(namespace)
  t.strictSame(await exited, [0, null])
  t.equal(await bootstrapOf(namespace), 'never', 'and not afterward')

  await upgrade('--set', 'bootstrap=auto')
  t.equal(await bootstrapOf(namespace), 'auto', 'unless the operator asks for it')
  await helm('rollback', 'leasehold', '1', '--force-replace', '--server-side=false')
  t.equal(await bootstrapOf(namespace), 'never', 'a rollback to the install does not reopen it')
  await helm('uninstall', 'leasehold')
  await t.resolves(
    eventually(
      () => plane.request('GET', `${configMaps}/leasehold-bootstrapped`),
      ({ status }) => status === 404,
    ),
    'an uninstall lets the next release form a cluster',
  )
}

async function checkShape(t: Test, { release, values, members }: Shape, namespace: string): Promise<void> {
  const labels = Object.fromEntries(
    ['enforce', 'warn'].map((mode) => [`pod-security.kubernetes.io/${mode}`, 'restricted']),
  )
  await plane.request('POST', '/api/v1/namespaces', { metadata: { name: namespace, labels } })
  const objects = await render(values, { release, namespace })
  const strictly = [
    'apply',
    '--server-side',
    '--dry-run=server',
    '--validate=strict',
    '--warnings-as-errors',
    '-f',
    '-',
  ]
  const apply = (items: object[]) => plane.kubectl(strictly, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }))
  await t.resolves(apply(objects), 'the API server accepts every object without a warning')

  const helm = (verb: string, chart: string, ...flags: string[]) =>
    plane.helm([verb, release, chart, '--namespace', namespace, '--values', '-', ...flags], JSON.stringify(values))
  await helm('install', CHART, ...WAIT)
  const pods = await list(namespace, 'pods', 'member')
  t.equal(pods.length, members, 'the members are admitted')
  await helm('upgrade', join(scratch, 'next-chart'), ...WAIT)
  for (const { kind, metadata } of objects) {
    if (kind === 'CronJob') t.ok(await trigger(namespace, metadata.name), 'a scheduled backup is admitted')
    if (kind === 'Job') t.ok(await podOf(namespace, metadata.name), `the pod of ${metadata.name} is admitted`)
  }

  const upgraded = await list(namespace, 'pods', 'member')
  const kept = upgraded.filter((pod) => pods.some(({ metadata }) => metadata.uid === pod.metadata.uid))
  const isPinned = pods[0]!.spec.containers[0].image.includes('@')
  t.equal(kept.length, isPinned ? members : 0, 'a new chart version restarts the members only if their image changes')

  const budgets = `/apis/policy/v1/namespaces/${namespace}/poddisruptionbudgets`
  await eventually(
    async () => (await plane.request('GET', budgets)).body.items as KubeObject[],
    (items) => items.every(({ status }) => status.currentHealthy === members && status.disruptionsAllowed > 0),
  )
  reporter.paused.add(namespace)
  const evict = async ({ metadata: { name } }: KubeObject) => {
    const eviction = { apiVersion: 'policy/v1', kind: 'Eviction', metadata: { name } }
    return (await plane.request('POST', `/api/v1/namespaces/${namespace}/pods/${name}/eviction`, eviction)).status
  }
  t.equal(await evict(upgraded[0]!), 201, 'one member can be evicted')
  if (members === 1) return
  t.equal(await evict(upgraded[1]!), 429, 'a second one cannot')
  reporter.paused.delete(namespace)
  await t.resolves(
    eventually(
      () => evict(upgraded[1]!),
      (status) => status === 201,
    ),
    'until the first is ready again',
  )
}

/** What only a real Helm can show: its lookups, and which hooks a rollback runs. `pods.soak.ts` runs the members. */
async function checkScaling(t: Test): Promise<void> {
  const namespace = 'scaling'
  const helm = (...args: string[]) => plane.helm([...args, '--namespace', namespace], JSON.stringify(REQUIRED_VALUES))
  const upgrade = (...flags: string[]) => helm('upgrade', '--install', 'leasehold', CHART, '--values', '-', ...flags)
  const bootstrap = () => bootstrapOf(namespace)
  const uids = async () => (await list(namespace, 'pods', 'member')).map(({ metadata }) => metadata.uid)
  const runs = (job: string) =>
    [...reporter.pods.values()].filter(
      ({ metadata }) => metadata.namespace === namespace && metadata.name.includes(job),
    ).length

  reporter.paused.add(namespace)
  await t.rejects(upgrade('--create-namespace', '--wait', '--timeout=1s'))
  await upgrade('--no-hooks')
  t.equal(await bootstrap(), 'auto', 'an upgrade can repair a failed install in which no member is ready')
  reporter.paused.delete(namespace)
  await helm('rollback', 'leasehold', '2', '--no-hooks', ...WAIT)
  const before = await uids()
  await upgrade('--set', 'replicas=5', ...WAIT)
  t.equal(await bootstrap(), 'never', 'any other upgrade ends the bootstrap')
  const [shrinks, resizes] = [runs('-shrink-'), runs('-resize-')]
  await helm('rollback', 'leasehold', ...WAIT)
  t.same([runs('-shrink-'), runs('-resize-')], [shrinks + 1, resizes + 1], 'a rollback runs both Jobs')
  t.same(await eventually(uids, ({ length }) => length === 3), before, 'scaling restarts no member')
}

/** The ways out of a stuck release that the notes, the values and the manual give. */
async function checkRepair(t: Test): Promise<void> {
  const namespace = 'repair'
  const values = JSON.stringify({ ...REQUIRED_VALUES, backup: { enabled: true } })
  const command = ['upgrade', '--install', 'leasehold', CHART, '--namespace', namespace, '--values', '-', '--no-hooks']
  const upgrade = (...flags: string[]) => plane.helm([...command, ...flags], values)
  const pods = (holds: (images: string[]) => boolean) =>
    eventually(
      async () => (await list(namespace, 'pods', 'member')).map(({ spec }) => spec.containers[0].image),
      (images) => images.length === 3 && holds(images),
    )
  const isFixed = (image: string) => image.startsWith('leasehold:')

  reporter.paused.add(namespace)
  await upgrade('--create-namespace', '--set', 'image.repository=typo')
  await pods(() => true)
  const claim = `/api/v1/namespaces/${namespace}/persistentvolumeclaims/leasehold-backup`
  await plane.request('PATCH', claim, { spec: { volumeName: 'bound' } })
  const notes = await upgrade('--force-replace', '--server-side=false', '--set=backup.existingClaim=leasehold-backup')
  t.match(await plane.request('GET', claim), { status: 200, body: { metadata: { deletionTimestamp: undefined } } })
  const [membership] = await list(namespace, 'configmaps', 'member')
  t.equal(membership!.data.LEASEHOLD_BOOTSTRAP, 'never', 'unready members alone do not prolong the bootstrap')
  await pods((images) => images.some(isFixed))
  await plane.kubectl(/kubectl (delete .*)/.exec(notes)![1]!.split(' '))
  await t.resolves(
    pods((images) => images.every(isFixed)),
    'the command in the notes updates all pods',
  )
}

const REQUIRED = 'spread.hosts=required,spread.zones=required'

/** The revisions of a release: the chart, more flags, and the resulting minDomains of hosts and zones, or 0 if preferred. */
const SPREAD_HISTORIES: Readonly<Record<string, readonly (readonly [string, string, [number, number]])[]>> = {
  'without-a-minimum': [
    [RELEASED_CHART, `--set=${REQUIRED},spread.minDomains=null`, [1, 3]],
    [CHART, `--set=${REQUIRED}`, [1, 3]],
    [CHART, '--reuse-values', [1, 3]],
    [CHART, `--set=${REQUIRED},spread.minDomains=2`, [2, 2]],
    [CHART, `--set=${REQUIRED}`, [2, 2]],
  ],
  'required-before': [
    [RELEASED_CHART, `--set=${REQUIRED}`, [3, 3]],
    [CHART, '--reuse-values', [3, 3]],
    [CHART, `--set=${REQUIRED}`, [3, 3]],
  ],
  'required-later': [
    [RELEASED_CHART, '--reset-values', [1, 0]],
    [CHART, '--reset-values', [1, 0]],
    [CHART, `--set=${REQUIRED}`, [3, 3]],
  ],
  'required-from-the-start': [[CHART, `--set=${REQUIRED}`, [3, 3]]],
}

async function checkSpread(t: Test): Promise<void> {
  for (const [namespace, revisions] of Object.entries(SPREAD_HISTORIES)) {
    reporter.paused.add(namespace)
    for (const [at, [chart, flag, minDomains]] of revisions.entries()) {
      const command = ['upgrade', '--install', 'leasehold', chart, '--namespace', namespace, '--create-namespace', flag]
      const notes = await plane.helm([...command, '--no-hooks', '--values', '-'], JSON.stringify(REQUIRED_VALUES))
      const set = await statefulSetOf(namespace)
      const expected = minDomains.map((count) => (count === 0 ? 'ScheduleAnyway 1' : `DoNotSchedule ${count}`))
      t.strictSame(spreadOf(set), expected, `${namespace}, revision ${at + 1}`)
      const isLoose = set.metadata.annotations!['leasehold/spread-hosts'] === 'required' && minDomains[0] === 1
      if (chart === CHART) t.equal(notes.includes('To require three hosts'), isLoose, 'the notes warn of a loose rule')
    }
  }
}

/** The values that would start another cluster beside a running or restored one. */
async function checkSecondCluster(t: Test): Promise<void> {
  const namespace = 'second-cluster'
  const values = JSON.stringify({ ...REQUIRED_VALUES, mode: 'etcd', replicas: 1, etcd: { endpoints: ['http://a:1'] } })
  const command = ['upgrade', '--install', 'leasehold', CHART, '--namespace', namespace, '--values', '-', '--no-hooks']
  const upgrade = (set: string, ...flags: string[]) => plane.helm([...command, '--set', set, ...flags], values)

  await plane.request('POST', '/api/v1/namespaces', { metadata: { name: namespace } })
  const manifest = blocksOf(MANUAL).find(({ note }) => note === 'restore.yaml')!.text
  const { metadata, data } = parse(manifest).items.find(({ kind }: KubeObject) => kind === 'ConfigMap')
  await plane.request('POST', `/api/v1/namespaces/${namespace}/configmaps`, {
    metadata: { ...metadata, namespace },
    data,
  })
  await t.rejects(upgrade('bootstrap=auto'), /instead of the restored one/)
  reporter.paused.add(namespace)
  await upgrade('etcd.prefix=/typo/')
  t.equal(await bootstrapOf(namespace), 'never', 'the install after a restore creates no cluster')
  await t.resolves(upgrade('etcd.prefix=/restored/'), 'a prefix under which no member serves can be corrected')
  await eventually(
    () => podOf(namespace, 'leasehold-0'),
    ({ spec }) => spec.containers[0].args.includes('--etcd-prefix=/restored/'),
  )
  reporter.paused.delete(namespace)
  await rolledOut(namespace)
  await t.rejects(upgrade('etcd.prefix='), /but the members serve with --etcd-prefix=\/restored\/: set that one/)
  await t.resolves(upgrade('etcd.prefix=/restored'), 'the trailing slash makes no difference')
}

async function checkMove(t: Test, mode: keyof typeof MOVES): Promise<void> {
  const { section, address, place, moved } = MOVES[mode]
  const namespace = `move-to-${mode}`
  const helm = (...args: string[]) => plane.helm([...args, '--namespace', namespace], JSON.stringify(REQUIRED_VALUES))
  const upgrade = (set: string, ...flags: string[]) =>
    helm('upgrade', 'leasehold', CHART, '--reuse-values', '--no-hooks', '--set', set, ...flags)
  const claim = async () => (await list(namespace, 'persistentvolumeclaims', 'member'))[0]!.metadata.uid
  const toStore = `mode=${mode},${address},replicas=1`

  await helm(
    'install',
    'leasehold',
    RELEASED_CHART,
    '--create-namespace',
    '--values',
    '-',
    '--set=mode=single',
    ...WAIT,
  )
  const volume = await claim()
  await t.rejects(upgrade(toStore), new RegExp(`upgrade once with ${mode}.import=true`))
  reporter.paused.add(namespace)
  await upgrade(`${toStore},${mode}.import=true`)
  await t.rejects(upgrade(`${mode}.import=false,replicas=3`), new RegExp(`not ready on ${mode} yet`))
  await t.resolves(upgrade(`${place}=corrected`), 'a failed import can be corrected')
  await helm('rollback', 'leasehold', '1', '--no-hooks')
  const isSingle = ([pod]: KubeObject[]) => pod?.spec.containers[0].args.includes(`--${mode}-import`) === false
  await t.resolves(
    eventually(() => list(namespace, 'pods', 'member'), isSingle),
    'or rolled back',
  )
  reporter.paused.delete(namespace)

  await follow(section.replaceAll('-n leasehold', `-n ${namespace}`))
  const { spec } = await rolledOut(namespace)
  t.match([spec.replicas, spec.template.spec.containers[0].args.join(' ')], moved)
  await t.rejects(upgrade(`${place}=other`), /but the members serve with/, 'another place is another cluster')
  t.same([await claim(), await bootstrapOf(namespace)], [volume, 'never'], 'the first member has kept its volume')
  await t.rejects(
    upgrade('mode=single,replicas=1'),
    new RegExp(`installed with mode ${mode}`),
    'the way back is a restore',
  )
}

/** Runs the `sh kubernetes` blocks of a part of the manual, with the files that they use. */
async function follow(part: string): Promise<void> {
  for (const { language, note, text } of blocksOf(part)) {
    if (language === 'yaml') writeFileSync(join(scratch, note), text)
    if (note === 'kubernetes') await outputOf(['bash', '-euc', `cd "$0"\n${text}`, scratch], '', plane.env)
  }
}

async function checkCredentials(t: Test): Promise<void> {
  const namespace = 'leasehold'
  const host = 'leasehold.leasehold.svc'
  await plane.kubectl([
    '-n',
    namespace,
    'create',
    'secret',
    'generic',
    'metrics',
    `--from-literal=key=${'m1'.repeat(20)}`,
  ])
  const monitored = 'metrics.serviceMonitor.enabled=true,metrics.serviceMonitor.keySecret=metrics'
  const values = ['--values', join(scratch, 'values.yaml'), '--set', `mode=single,${monitored}`]
  await plane.helm(['install', 'leasehold', CHART, '--namespace', namespace, ...values, ...WAIT])
  const address = `127.0.0.1:${(await freePorts(1))[0]}`
  const addresses = {
    '[::]:7420': address,
    [`${host}:7420`]: address,
    'https://kubernetes.default.svc/': `${plane.url}/`,
  }
  const mount = async (pod: KubeObject) => {
    const local = new LocalPod(plane, pod, scratch)
    await local.mount()
    return local
  }

  const member = await mount(await podOf(namespace, 'leasehold-0'))
  const [serve] = member.commands(addresses)
  const server = startLeasehold(serve!.args, serve!.env)
  t.teardown(() => void server.child.kill('SIGKILL'))
  await server.waitForOutput('"url"')
  const env = {
    LEASEHOLD_URL: `https://${address}`,
    LEASEHOLD_TLS_SERVER_NAME: host,
    LEASEHOLD_CA: join(scratch, 'leasehold-tls', 'ca.crt'),
  }
  const run = (credential: string, ...args: string[]) => inProcess(args, { ...env, LEASEHOLD_CREDENTIAL: credential })
  const succeeds = async (job: LocalPod, what: string) => {
    for (const command of job.commands(addresses)) {
      const { code, err } = await inProcess(command.args, { ...command.env, LEASEHOLD_TLS_SERVER_NAME: host })
      t.equal(code, 0, `${what}: ${command.args[0]}`, { err })
    }
  }
  const adminKey = readFileSync(join(member.path('admin'), 'key'), 'utf8')
  await eventually(
    () => run(adminKey, 'status'),
    ({ code }) => code === 0,
  )

  const config = await mount(await podOf(namespace, 'leasehold-config'))
  await succeeds(config, 'the hook')
  await succeeds(config, 'the hook again')
  const backup = await mount(await trigger(namespace, 'leasehold-backup'))
  await succeeds(backup, 'a scheduled backup')
  t.equal(readdirSync(backup.path('backups')).length, 1, 'it is on the volume')
  const backupToken = readFileSync(join(backup.path('credential'), 'key'), 'utf8')
  for (const credential of [backupToken, 'm1'.repeat(20)])
    t.match(
      await run(credential, 'lease', 'acquire', 'billing/a'),
      { code: 1, err: /lacks lease hold/ },
      'least privilege',
    )
  const scrape = ['curl', '-sf', '--cacert', env.LEASEHOLD_CA, '--connect-to', `::${address}`, '-H', '@-']
  t.match(
    await outputOf([...scrape, `https://${host}/metrics`], `Authorization: Bearer ${'m1'.repeat(20)}`),
    /^leasehold_ready 1$/m,
    "Prometheus's key reads the metrics",
  )

  await plane.request('POST', '/api/v1/namespaces', { metadata: { name: 'billing' } })
  const tokenOf = async (namespace: string, audiences = ['leasehold']): Promise<string> => {
    const path = `/api/v1/namespaces/${namespace}/serviceaccounts/default/token`
    return eventually<string>(
      async () => (await plane.request('POST', path, { spec: { audiences } })).body.status.token,
      Boolean,
    )
  }
  let leases = 0
  const acquire = (token: string) => run(token, 'lease', 'acquire', `billing/${++leases}`)
  const first = await tokenOf('billing')
  t.match(await acquire(first), { code: 0 }, "a service account has the manual's role")
  t.match(await acquire(await tokenOf('default')), { code: 1, err: /lacks lease hold/ }, 'another namespace does not')
  t.match(await acquire(await tokenOf('billing', [])), { code: 1, err: /audience/ }, "nor does the API server's token")

  await plane.changeSigningKey({ keepOld: true })
  const second = await tokenOf('billing')
  t.match(await acquire(second), { code: 0 }, 'a token from a new signing key works at once')
  t.match(await acquire(first), { code: 0 }, 'and so does the old token')

  await plane.changeSigningKey()
  await member.mount()
  t.match(await acquire(await tokenOf('billing')), { code: 0 }, 'a key that replaces all others works')
  t.match(await acquire(first), { code: 1, err: /signature|removed/ }, 'and ends the old tokens')
}

const skip = controlPlaneMissing()

t.test('a real control plane', { skip, timeout: 600_000 }, async (t) => {
  scratch = mkdtempSync(join(tmpdir(), 'leasehold-kubernetes-'))
  t.teardown(() => rmSync(scratch, { recursive: true }))
  symlinkSync(join(ROOT, 'deploy'), join(scratch, 'deploy'))
  plane = await ControlPlane.start()
  t.teardown(() => plane.stop())
  reporter = new StatusReporter(plane)
  t.teardown(() => reporter.stop())
  await Promise.all(CUSTOM_KINDS.map(([group, kind]) => defineKind(group, kind)))
  const manifest = join(scratch, 'next-chart', 'Chart.yaml')
  cpSync(CHART, join(scratch, 'next-chart'), { recursive: true })
  writeFileSync(manifest, readFileSync(manifest, 'utf8').replace(/^(version|appVersion): .*/gm, '$1: 99.0.0-rc.1'))

  const timeout = 300_000
  t.jobs = SHAPES.length + 8
  const shapes = SHAPES.map((shape, at) =>
    t.test(shape.release, { timeout }, (t) => checkShape(t, shape, `shape-${at}`)),
  )
  const scaling = t.test('scaling', { timeout }, checkScaling)
  const bootstrap = t.test('bootstrap', { timeout }, checkBootstrap)
  const repair = t.test('repair', { timeout }, checkRepair)
  const second = t.test('a second cluster', { timeout }, checkSecondCluster)
  const spread = t.test('an upgrade tightens the spread only if asked', { timeout }, checkSpread)
  const moves = (['postgres', 'etcd'] as const).map((mode) =>
    t.test(`one server moves to ${mode}`, { timeout }, (t) => checkMove(t, mode)),
  )
  await t.test("the manual's commands install one server", { timeout }, async (t) => {
    await follow(MANUAL.replace(sectionOf(MANUAL, 'Install on PostgreSQL'), ''))
    t.equal((await list('leasehold', 'pods', 'member')).length, 1, 'the server is admitted')
    const raft = ['upgrade', 'leasehold', CHART, '--namespace', 'leasehold', '--reuse-values', '--set', 'mode=raft']
    await t.rejects(plane.helm(raft), /installed with mode single: back it up/, 'an upgrade cannot change the mode')
    await t.rejects(plane.helm([...raft, '--set', 'mode=']), /mode is not set, but .* mode single/, 'or omit it')
    // Helm 4's default way to wait can fail while a resource is still terminating.
    await plane.helm(['uninstall', 'leasehold', '--namespace', 'leasehold', '--wait=legacy'])
    // The bootstrap Job, which does not run here, would have made the release its owner.
    await plane.request('DELETE', '/api/v1/namespaces/leasehold/configmaps/leasehold-bootstrapped')
    const [claim] = await list('leasehold', 'persistentvolumeclaims', 'backup')
    t.ok(claim && !('deletionTimestamp' in claim.metadata), 'an uninstall keeps the backups')
    await plane.kubectl(['label', 'namespace', 'leasehold', 'pod-security.kubernetes.io/enforce=restricted'])
    const apply = ['apply', '--dry-run=server', '--warnings-as-errors', '-f', join(scratch, 'restore.yaml')]
    await t.resolves(plane.kubectl(apply), 'the pods for a restore are within `restricted`')
  })
  await Promise.all([...shapes, scaling, bootstrap, repair, second, spread, ...moves])
  await t.test(
    'a member and its Jobs work with the credentials that Kubernetes provides',
    { timeout },
    checkCredentials,
  )
})
