/** One chaos scenario: starts a cluster and load, injects one kind of fault, heals, and checks the history. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFile, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { Network } from '#bench/system/network.js'
import { seededDraw } from '../support/random.js'
import { HANG_MS, waitFor } from '../support/until.js'
import { type AllowanceCounts, checkAllowances } from './allowance-checker.js'
import { checkChaos } from './checker.js'
import { ChaosCluster, type ChaosEngine } from './cluster.js'
import { killAtExit } from './exit-hooks.js'
import { fetchHistories } from './fetch-histories.js'
import { completeHistories } from './history-archive.js'
import type { LoadConfig, LoadFile, LoadProgress } from './load.js'
import { type InjectedFault, type Nemesis, pickFollower } from './nemeses.js'
import { checkTakes, totalAdmitted } from './quota-checker.js'
import { shiftToEndOfMonth } from './wall-clock.js'

export interface ScenarioOptions {
  readonly engine: ChaosEngine
  readonly nemesis: Nemesis
  readonly members: number
  readonly seed: number
  /** A folder that only this scenario uses. It is created here; the caller removes it if the scenario passes. */
  readonly folder: string
  readonly network: Network | null
  /** How long faults are injected. */
  readonly faultMs: number
  readonly pauseMsMax: number
  /** The minimum number of injections, even if they take longer than `faultMs`. Defaults to 1. */
  readonly injectionsMin?: number
  /** Sets no bounds on time. Instead, each fault is followed by a wait until the clients have made enough progress. */
  readonly safetyOnly: boolean
}

export interface ScenarioResult {
  readonly violations: readonly string[]
  readonly injections: readonly InjectedFault[]
  /** Requests that clients sent, including reads. */
  readonly requests: number
  /** Writes whose outcome the client never learned. */
  readonly unknown: number
  readonly operations: number
  readonly acknowledged: number
  /** Quota tokens admitted, takes that members denied, and takes with an unknown outcome. */
  readonly tokens: { readonly admitted: number; readonly denied: number; readonly undecided: number }
  readonly allowances: AllowanceCounts
}

const STEADY_MS = 1_000
const STEP_MS_MAX = 180_000
/** On etcd, the pause follows a wait for recovery. */
const PAUSE_BETWEEN_FAULTS_MS_MAX = { raft: 1_000, etcd: 400 } as const
const PROGRESS_MS_MAX = 20_000
/** A scenario with fewer acknowledged writes for each fault has proved nothing. */
const WRITES_PER_FAULT_MIN = 50
/** Most scenarios last only seconds, so the members' clocks are set to end a month this soon after the load begins. */
const MONTH_ENDS_MS_MAX = 3_000
/** With `safetyOnly`, dates may be minutes off. Far from the end of a day, daily and monthly usage is still exact. */
const MID_MONTH_MS = 14.5 * 86_400_000
/** The error of a member's date. It estimates the others' clocks from messages, which faults and load delay. */
const DATE_SKEW_MS = 3_000
const LOAD = fileURLToPath(new URL('./load.js', import.meta.url))

/** How long the last scenario took to start its cluster and its load, as an estimate for the next. */
let startupMs = 5_000

export async function runScenario(options: ScenarioOptions): Promise<ScenarioResult> {
  const { engine, folder, network, members, nemesis, seed, safetyOnly } = options
  await mkdir(folder, { recursive: true })
  const smallDisks = nemesis.requires.includes('small disks')
  const startMs = performance.now()
  const shiftMs = shiftToEndOfMonth(safetyOnly ? MID_MONTH_MS : startupMs + MONTH_ENDS_MS_MAX * seededDraw(seed + 2)())
  const cluster = await ChaosCluster.open({ engine, members, folder, network, smallDisks, shiftMs, safetyOnly })
  const load = new LoadProcess(
    {
      urls: cluster.members.map(({ url }) => url),
      seed,
      shiftMs,
      file: join(folder, 'history.json'),
    },
    safetyOnly ? HANG_MS : PROGRESS_MS_MAX,
  )
  try {
    await load.waitForProgress()
    startupMs = performance.now() - startMs
    const { injections, violations } = await injectFaults(cluster, load, options)
    const history = await load.stop()
    const held = await fetchHistories(cluster.members)
    const archived =
      engine === 'etcd'
        ? completeHistories(cluster.archive, held, cluster.lostEvents)
        : { histories: held, violations: [] }
    const checked = checkChaos(history, archived.histories)
    const acknowledged = load.total
    if (acknowledged < WRITES_PER_FAULT_MIN * injections.length)
      violations.push(`load: only ${acknowledged} writes were acknowledged during ${injections.length} faults`)
    const views = checked.violations.some((line) => line.startsWith('history:'))
      ? await Promise.all(
          cluster.members.map(async (member) => `view of ${member.name}: ${await member.diagnostics()}`),
        )
      : []
    const { takes, workerErrors } = history
    const quotaViolations = checkTakes(takes)
    const allowances = checkAllowances(history.allowances, safetyOnly ? HANG_MS : DATE_SKEW_MS)
    const all = [
      ...violations,
      ...cluster.unexpectedExits,
      ...workerErrors.map((error) => `load: ${error}`),
      ...archived.violations,
      ...checked.violations,
      ...quotaViolations,
      ...allowances.violations,
      ...views,
    ]
    if (quotaViolations.length > 0) await writeFile(join(folder, 'takes.json'), JSON.stringify(takes))
    if (allowances.violations.length > 0)
      await writeFile(join(folder, 'allowances.json'), JSON.stringify(history.allowances))
    for (const [model, lines] of Object.entries(checked.lines))
      if (all.length > 0) await writeFile(join(folder, `${model}.jsonl`), lines)
    const requests = history.requests.length + history.reads.length
    const unknown = history.requests.filter(({ outcome }) => outcome === null).length
    const tokens = { admitted: totalAdmitted(takes), denied: history.denied, undecided: history.undecided }
    const counts = { requests, unknown, operations: checked.operations, acknowledged, tokens }
    return { violations: all, injections, ...counts, allowances: allowances.counts }
  } finally {
    await load.close()
    await cluster.close()
  }
}

/**
 * Injects faults until the time is up, heals the cluster, and waits until every client makes progress. One member's wall
 * clock keeps jumping, even after that.
 */
async function injectFaults(
  cluster: ChaosCluster,
  load: LoadProcess,
  { engine, folder, nemesis, seed, faultMs, pauseMsMax, injectionsMin = 1, safetyOnly }: ScenarioOptions,
): Promise<{ injections: InjectedFault[]; violations: string[] }> {
  const random = seededDraw(seed)
  const violations: string[] = []
  const injections: InjectedFault[] = []
  await sleep(STEADY_MS)
  const endMs = performance.now() + faultMs
  try {
    if (cluster.members.length >= 3) {
      const jumping = seed % 2 === 0 ? await cluster.leader() : await pickFollower(cluster, seededDraw(seed + 3))
      jumping.clock.keepJumping(seededDraw(seed + 4))
    }
    while (performance.now() < endMs || injections.length < injectionsMin) {
      const started = new Date().toISOString()
      // Adding the seed varies whether the leader or a follower is the first target.
      const fault = await withDeadline(nemesis.inject(cluster, random, pauseMsMax, seed + injections.length))
      injections.push(fault)
      const ended = new Date().toISOString()
      const recovery = engine === 'etcd' ? await withDeadline(awaitRecovery(cluster, fault)) : {}
      await appendFile(join(folder, 'faults.log'), `${JSON.stringify({ started, ended, ...fault, ...recovery })}\n`)
      if (safetyOnly) await load.waitForWrites(WRITES_PER_FAULT_MIN)
      await sleep(random() * PAUSE_BETWEEN_FAULTS_MS_MAX[engine])
    }
    await cluster.heal()
    await load.waitForProgress()
    await sleep(STEADY_MS)
  } catch (error) {
    violations.push(`fault injection: ${(error as Error).message}`)
    await cluster.heal().catch((healError: Error) => violations.push(`healing: ${healError.message}`))
  }
  return { injections, violations }
}

/** Turns a step that hangs into a failure. */
function withDeadline<T>(step: Promise<T>): Promise<T> {
  const error = new Error(`a fault or the recovery from it did not end within ${STEP_MS_MAX} ms`)
  return Promise.race([step, sleep(STEP_MS_MAX, error, { ref: false }).then(() => Promise.reject(error))])
}

/** Waits until all members serve again, and archives the history before the next fault can truncate it. */
async function awaitRecovery(
  cluster: ChaosCluster,
  { kind }: InjectedFault,
): Promise<{ recoveryMs: number; term: number }> {
  const recoveryMs = await cluster.waitUntilServing().catch((error: Error) => {
    throw new Error(`after "${kind}", ${error.message}`)
  })
  await cluster.archiveHistory()
  return { recoveryMs: Math.round(recoveryMs), term: await cluster.term() }
}

/** A handle on the load generator process (load.ts). */
class LoadProcess {
  acknowledged: readonly number[] = []
  readonly #child: ChildProcess
  readonly #file: string
  readonly #progressMsMax: number
  #stderr = ''
  #quotasInUse = false

  constructor(config: LoadConfig, progressMsMax: number) {
    this.#progressMsMax = progressMsMax
    this.#file = config.file
    this.#child = spawn(process.execPath, [LOAD, JSON.stringify(config)], { stdio: ['ignore', 'pipe', 'pipe'] })
    killAtExit(this.#child)
    this.#child.stderr!.on('data', (data) => {
      this.#stderr = (this.#stderr + data).slice(-4_096)
    })
    createInterface({ input: this.#child.stdout! }).on('line', (line) => {
      const progress = JSON.parse(line) as LoadProgress
      this.acknowledged = progress.acknowledged
      this.#quotasInUse = progress.quotasInUse
    })
  }

  get #alive(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** The acknowledged writes of all clients. */
  get total(): number {
    return this.acknowledged.reduce((sum, count) => sum + count, 0)
  }

  async waitForWrites(count: number): Promise<void> {
    const enough = this.total + count
    await waitFor(`${count} more writes are acknowledged`, () => this.total >= enough)
  }

  /** Resolves once every client has had new writes acknowledged, and every quota is in use. Rejects after a while. */
  async waitForProgress(): Promise<void> {
    const endMs = performance.now() + this.#progressMsMax
    const before = this.acknowledged
    const behind = (): number[] => this.acknowledged.flatMap((count, i) => (count > (before[i] ?? 0) + 1 ? [] : [i]))
    while (!this.#quotasInUse || behind().length > 0) {
      if (!this.#alive) throw new Error(`the load generator exited: ${this.#stderr}`)
      if (performance.now() > endMs)
        throw new Error(
          this.#quotasInUse ? `no progress from clients ${behind().join(', ')}` : 'a quota admitted nothing',
        )
      await sleep(50)
    }
  }

  /** Stops the process and returns its history. */
  async stop(): Promise<LoadFile> {
    const closed = once(this.#child, 'close')
    this.#child.kill('SIGTERM')
    await closed
    const history = JSON.parse(await readFile(this.#file, 'utf8')) as LoadFile
    await rm(this.#file)
    return history
  }

  async close(): Promise<void> {
    if (!this.#alive) return
    const closed = once(this.#child, 'close')
    this.#child.kill('SIGKILL')
    await closed
  }
}
