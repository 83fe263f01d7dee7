/**
 * Python and Node processes contend for the same leases on three real members, while the leader is killed and frozen
 * and holders are suspended past their TTL. Their joint history must be linearizable, and no two of them may believe
 * that they hold the same slot at once. Each fault lasts until both languages have made progress despite it.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import t, { type Test } from '#tap'
import { ProcessCluster } from '../support/process-cluster.js'
import { HANG_MS } from '../support/until.js'
import { killAtExit } from '../system/chaos/exit-hooks.js'
import { fetchHistories } from '../system/chaos/fetch-histories.js'
import { checkCalls, type HolderReport, LEASES, nowMs, overlaps, TTL_MS } from './contention-history.js'
import { type Child, pythonMissing, startPython } from './python.js'

const MEMBERS = ['n1', 'n2', 'n3']
const LANGUAGES = ['python', 'node'] as const
/** In each phase, each language must get each lease this often. */
const GRANTS_MIN = 3

function startNode(config: string): Child {
  const script = fileURLToPath(new URL('contender.child.js', import.meta.url))
  const child = spawn(process.execPath, [script, config], { stdio: ['pipe', 'pipe', 'inherit'] })
  killAtExit(child)
  return child
}

/** A set of contender processes, and all that they have reported. A holder's name starts with its language. */
class Contenders {
  readonly reports: HolderReport[] = []
  readonly #children = new Map<string, Child>()
  readonly #closed: Promise<unknown[]>[] = []

  constructor(t: Test, cluster: ProcessCluster, holders: readonly string[]) {
    const endpoints = MEMBERS.map((name) => cluster.url(name))
    for (const holder of holders) {
      const wrongClock = holder === 'python-wrong'
      // Responses about other leases would correct the wrong clock with their cluster time.
      const leases = LEASES.filter(({ key }) => !wrongClock || key === 'queue')
      const config = JSON.stringify({ holder, endpoints, leases, ttlMs: TTL_MS, wrongClock })
      const child = holder.startsWith('python') ? startPython('contender.py', [config]) : startNode(config)
      createInterface({ input: child.stdout }).on('line', (line) => this.reports.push({ ...JSON.parse(line), holder }))
      this.#children.set(holder, child)
      this.#closed.push(once(child, 'close'))
      t.teardown(() => void child.kill('SIGKILL'))
    }
  }

  /** Waits until each language got each lease from calls that start after now, and asserts that. */
  async progress(t: Test, phase: string): Promise<void> {
    const startMs = nowMs()
    const counts = (language: string) => LEASES.map(({ key }) => this.#grants(language, key, startMs))
    const done = await this.#until(() => Math.min(...LANGUAGES.flatMap(counts)) >= GRANTS_MIN)
    const summary = LANGUAGES.map((language) => `${language} ${counts(language).join('/')}`).join(', ')
    t.ok(done, `${phase}: grants of try/queue/slots in ${Math.round(nowMs() - startMs)} ms: ${summary}`)
  }

  /** Suspends `holder` while it holds a lease. Resumes it after `meanwhile`, and waits until it has given that up. */
  async suspend(holder: string, meanwhile: () => Promise<unknown>): Promise<void> {
    const child = this.#children.get(holder)!
    const find = (f: string, token?: number) =>
      this.reports.find((one) => one.holder === holder && one.f === f && (token ?? one.token) === one.token)
    child.stdin.write('suspend\n')
    if (!(await this.#until(() => find('suspend') !== undefined))) throw new Error(`${holder} never got the lease`)
    await meanwhile()
    child.kill('SIGCONT')
    const { token } = find('suspend')!
    if (!(await this.#until(() => find('release', token) !== undefined))) throw new Error(`${holder} did not resume`)
  }

  /** Waits until a Node process got `queue` from a call that starts after now. */
  nodeGrant(): Promise<boolean> {
    const startMs = nowMs()
    return this.#until(() => this.#grants('node', 'queue', startMs) > 0)
  }

  /** Lets the calls in flight finish, and returns the exit codes. */
  async stop(): Promise<unknown[]> {
    for (const child of this.#children.values()) child.stdin.end()
    return (await Promise.all(this.#closed)).map(([code]) => code)
  }

  #grants(language: string, key: string, sinceMs: number): number {
    const recent = this.reports.filter((one) => one.fromMs > sinceMs && one.f === 'acquire' && one.outcome === 'ok')
    return recent.filter((one) => one.key === key && one.holder.startsWith(language)).length
  }

  async #until(holds: () => boolean): Promise<boolean> {
    for (const endMs = nowMs() + HANG_MS; !holds() && nowMs() < endMs; await sleep(50)) {
      for (const [holder, { exitCode }] of this.#children)
        if (exitCode !== null) throw new Error(`${holder} exited with code ${exitCode}`)
    }
    return holds()
  }
}

const missing = process.platform === 'linux' ? pythonMissing() : 'needs Linux, where all processes share one clock'

t.test('Python and Node contend for the same leases', { skip: missing ?? false }, async (t) => {
  const cluster = new ProcessCluster(t)
  await cluster.serve(...MEMBERS)

  await t.test('through faults', async (t) => {
    const contenders = new Contenders(t, cluster, ['python-1', 'python-2', 'node-1', 'node-2'])
    await contenders.progress(t, 'no fault')
    const killed = await cluster.settled(...MEMBERS)
    await cluster.kill(killed)
    await contenders.progress(t, 'leader killed')
    cluster.start(killed)
    const leader = cluster.process(await cluster.settled(...MEMBERS)).child
    leader.kill('SIGSTOP')
    await contenders.progress(t, 'leader frozen')
    leader.kill('SIGCONT')
    await cluster.settled(...MEMBERS)
    await contenders.progress(t, 'leader resumed')
    for (const holder of ['python-1', 'node-1'])
      await contenders.suspend(holder, () => contenders.progress(t, `${holder} suspended past its TTL`))
    t.same(await contenders.stop(), [0, 0, 0, 0], 'every contender exits cleanly')

    const { reports } = contenders
    const [events = []] = (await fetchHistories(MEMBERS.map((name) => ({ name, url: cluster.url(name) })))).values()
    const { violations, operations, unseen } = checkCalls(reports, events)
    const unknown = reports.filter(({ outcome }) => outcome === 'unknown').length
    t.same(violations, [], `linearizable: ${operations} operations, ${unknown} unknown, ${unseen} unseen grants`)
    t.same(overlaps(reports), [], 'no two holders believed that they had the same slot at once')
    await t.resolves(cluster.settled(...MEMBERS), 'no member exited by itself')

    const grants = reports.filter((one) => one.f === 'acquire' && one.key === 'try' && one.outcome === 'ok')
    const reused = { ...grants.at(-1)!, token: grants[0]!.token! }
    t.match(checkCalls([grants[0]!, reused], []).violations[0], /not linearizable/, 'a reused token would be rejected')
  })

  await t.test('a Python client whose clock stops while it is suspended is caught', async (t) => {
    const contenders = new Contenders(t, cluster, ['python-wrong', 'node-3'])
    await contenders.suspend('python-wrong', () => contenders.nodeGrant())
    const found = overlaps(contenders.reports).find((one) => one.startsWith('queue'))
    t.match(found, /python-wrong .* overlaps node-3/, `${found}`)
  })
})
