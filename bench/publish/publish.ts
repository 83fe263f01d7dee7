/** `--publish` and `--render`: measure the published scenarios in one run, and write the pages and charts. */
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { hasNginx } from '#system/nginx.js'
import { etcd } from '../competitors/etcd.js'
import { COMPETITORS } from '../competitors/index.js'
import { nodeLibraryVersions } from '../libraries/peers.js'
import { pythonUnavailable, pythonVersions } from '../libraries/python.js'
import { BENCH } from '../limits.js'
import { type PublishOptions, UsageError } from '../options.js'
import { machineInfo } from '../report/machine-info.js'
import { caveats, machineText, type ScenarioReport, scenarioText } from '../report/report.js'
import { cpuLimitUnavailable } from '../system/cpu-limit.js'
import { runIsolated, type ScenarioRequest } from '../system/isolate.js'
import { postgresUnavailable, postgresVersion } from '../system/postgres-server.js'
import { aimsText } from './aims.js'
import { BUSY_CORES, sampleBusyCores, waitForIdle } from './idle.js'
import { renderCharts, renderPage, renderReadme } from './page.js'
import { PLAN } from './plan.js'
import { problemsOf, Refusal, usableScenarios, wrongEtcd, wrongNode } from './refusals.js'
import { type Results, readReport } from './results.js'

const ROOT = fileURLToPath(new URL('../../../', import.meta.url))
const PAGE = join(ROOT, 'docs/performance.md')
const README = join(ROOT, 'README.md')
const IMAGES = join(ROOT, 'docs/images')
/** Ignored by git. */
const RESULTS = join(ROOT, 'bench/results/published.json')

const print = (text: string): void => void process.stdout.write(`${text}\n`)
const has = (steps: readonly { readonly scenario: string }[], name: string): boolean =>
  steps.some(({ scenario }) => scenario === name)
const isTrial = ({ seconds, shrink }: PublishOptions): boolean => seconds !== undefined || shrink !== 1

async function checkPrerequisites(options: PublishOptions): Promise<void> {
  const node = isTrial(options)
    ? null
    : wrongNode(process.versions.node, await readFile(join(ROOT, 'Dockerfile'), 'utf8'))
  if (node !== null) throw new Refusal(`${node}\nUse that version, or add --seconds or --shrink for a trial.`)
  const nginx = hasNginx() ? null : 'nginx is not on the PATH (Debian: nginx, in /usr/sbin)'
  const missing = [
    cpuLimitUnavailable(),
    nginx,
    pythonUnavailable(),
    postgresUnavailable,
    ...COMPETITORS.map((one) => one.unavailableReason()),
  ].filter((why) => why !== null)
  if (missing.length > 0) throw new UsageError(`--publish cannot measure every row:\n${missing.join('\n')}`)
  const oldEtcd = isTrial(options) ? null : wrongEtcd(etcd.version()!)
  if (oldEtcd !== null)
    throw new Refusal(`${oldEtcd}\nRun scripts/install-etcd.sh, or add --seconds or --shrink for a trial.`)
}

/** Repeats a scenario that crashes, so that an accident such as a taken port costs no figures. Null if it crashes again. */
function runTwiceAtMost(request: ScenarioRequest): Promise<ScenarioReport | null> {
  return runIsolated(request).catch(() => {
    print(`${request.scenario} failed; running it once more`)
    return runIsolated(request).catch(() => null)
  })
}

/** Saves the results after each scenario, so that a failure loses none. Stops early if the machine is busy. */
async function measure(options: PublishOptions, path: string): Promise<Results> {
  const { seconds, shrink, skipPeers } = options
  const saved = options.resume ? await readResults(path) : null
  const current = machineInfo()
  const revisions = new Set([...(saved?.machine.revision.split(', ') ?? []), current.revision])
  const machine = { ...current, revision: [...revisions].join(', ') }
  print(`${machineText(machine)}\n`)
  const startMs = performance.now()
  const elapsedS = (): number => (saved?.durationS ?? 0) + (performance.now() - startMs) / 1_000
  const trial = isTrial(options)
  const trialFlags =
    (seconds === undefined ? '' : ` --seconds ${seconds}`) + (shrink === 1 ? '' : ` --shrink ${shrink}`)
  const services = COMPETITORS.map((one) => ({ name: one.name, version: one.version() }))
  const libraries = [...nodeLibraryVersions(), pythonVersions()]
  const command = `npm run bench -- --publish${trialFlags}${skipPeers ? ' --skip-peers' : ''}`
  if (saved !== null && saved.command !== command)
    throw new UsageError(`cannot resume ${path}: it is from \`${saved.command}\`. Use the same flags`)
  const postgres = postgresVersion()
  const scenarios = saved === null ? [] : trial ? [...saved.scenarios] : usableScenarios(saved)
  const checkIdle = (): Promise<number> => (trial ? sampleBusyCores() : waitForIdle())
  const busyCores = [...(saved?.busyCores.filter((cores) => cores <= BUSY_CORES) ?? []), await checkIdle()]
  const results = (): Results => ({
    at: new Date().toISOString(),
    command,
    trial,
    skipPeers,
    durationS: elapsedS(),
    machine,
    busyCores,
    services,
    libraries,
    postgres,
    scenarios,
    met: scenarios.every(({ met }) => met),
  })
  await mkdir(dirname(path), { recursive: true })
  const parent = await mkdtemp(join(tmpdir(), 'leasehold-bench-'))
  try {
    for (const [i, step] of PLAN.entries()) {
      if (!trial && busyCores.at(-1)! > BUSY_CORES) break
      if (has(scenarios, step.scenario)) continue
      print(`[${i + 1}/${PLAN.length}] ${step.scenario}, at ${Math.round(elapsedS())} s`)
      const run = {
        seconds: seconds ?? step.seconds,
        shrink: shrink * (step.shrink ?? 1),
        skipPeers,
        publishedOnly: true,
        members: undefined,
        repeats: trial ? 1 : (step.repeats ?? 1),
        profile: undefined,
        baselineSamples: BENCH.baselineSamples,
      }
      const report = await runTwiceAtMost({ scenario: step.scenario, options: run, parent })
      if (report !== null) scenarios.push(report)
      busyCores.push(await checkIdle())
      await writeFile(path, `${JSON.stringify(results(), null, 2)}\n`)
      print(report === null ? `${step.scenario} failed twice; continuing without it` : scenarioText(report))
    }
  } finally {
    await rm(parent, { recursive: true, force: true })
  }
  return results()
}

async function readResults(path: string): Promise<Results> {
  const results = (await readReport(path)) as Results
  if (results.command === undefined)
    throw new UsageError(`cannot use ${path}: it is not from --publish. Run that first`)
  return results
}

async function render(path: string): Promise<void> {
  const results = await readResults(path)
  if (results.skipPeers) throw new UsageError(`cannot render ${path}: it is from a run with --skip-peers`)
  const files = new Map([
    [PAGE, renderPage(await readFile(PAGE, 'utf8'), results)],
    [README, renderReadme(await readFile(README, 'utf8'), results)],
    ...[...renderCharts(results)].map(([name, svg]) => [join(IMAGES, name), svg] as const),
  ])
  await mkdir(IMAGES, { recursive: true })
  for (const [file, text] of files) {
    await writeFile(file, text)
    print(`wrote ${file}`)
  }
}

/** Throws Refusal instead of publishing unreliable figures, unless the run is a trial. */
export async function publish(options: PublishOptions): Promise<void> {
  const path = options.json ?? RESULTS
  if (!options.measure) return render(path)
  await checkPrerequisites(options)
  const results = await measure(options, path)
  if (results.scenarios.length > 0) {
    print(aimsText([results]))
    for (const warning of results.scenarios.flatMap(caveats)) print(`Warning: ${warning}.`)
    print(`measured for ${Math.round(results.durationS)} s; wrote ${path}`)
  }
  const missing = PLAN.filter(({ scenario }) => !has(results.scenarios, scenario))
  const problems = [
    ...(results.trial ? [] : problemsOf(results)),
    ...missing.map(({ scenario }) => `${scenario} was not measured`),
  ]
  if (problems.length > 0)
    throw new Refusal(
      `${problems.join('\n')}\nOn an idle machine, add --resume to measure only what is missing or unreliable.`,
    )
  if (!options.skipPeers) await render(path)
}
