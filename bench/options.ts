/** Parses the benchmark's command line, and reports all usage errors at once. */
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { LIMITS } from '@leasehold/protocol'
import { BENCH } from './limits.js'

export interface Options {
  readonly scenario: string
  readonly seconds: number
  /** The number of keys in `subscribers`. Undefined for the default. */
  readonly count: number | undefined
  /** Selects rows of `features`, `fairness`, `totals`, `load` and `go` by name. Undefined for all. */
  readonly only: RegExp | undefined
  /** A built clone of another revision, which `load` also measures. */
  readonly against?: string
  /** Undefined for the scenario's default. */
  readonly repeats: number | undefined
  /** Cluster size. Undefined for the scenario's default. */
  readonly members: number | undefined
  readonly json: string | undefined
  readonly markdown: string | undefined
  /** Directory for the CPU profiles of the driver and the servers. */
  readonly profile: string | undefined
  /** Exit 1 when a target is missed. */
  readonly assert: boolean
  /** Divides the scenarios' sizes, for a quick trial. Targets mean little if it is above 1. */
  readonly shrink: number
  /** Leave out etcd, ZooKeeper and Redis. */
  readonly skipPeers: boolean
}

/** The options of --publish and --render. */
export interface PublishOptions {
  /** False for --render, which only rewrites the page from saved results. */
  readonly measure: boolean
  /** Keeps the usable scenarios of the saved results, and measures only the others. */
  readonly resume: boolean
  /** Overrides the planned length of every load, for a trial. */
  readonly seconds: number | undefined
  readonly shrink: number
  readonly skipPeers: boolean
  /** The file with the raw results. Undefined for the default. */
  readonly json: string | undefined
}

export interface CompareOptions {
  /** The paths of two saved reports. */
  readonly compare: readonly [string, string]
}

export class UsageError extends Error {
  override readonly name = 'UsageError'
}

export function usage(scenarios: readonly (readonly [string, string])[]): string {
  return [
    'Usage: npm run bench -- SCENARIO [--seconds S] [--count N] [--only REGEXP] [--against CLONE] [--repeats N] [--json FILE] [--markdown FILE] [--members 1 or 3] [--assert] [--profile DIR] [--shrink N] [--skip-peers]',
    '       npm run bench -- --publish [--resume] [--json FILE] [--seconds S] [--shrink N] [--skip-peers]',
    '       npm run bench -- --render [--json FILE]',
    '       npm run bench -- --compare FILE FILE',
    '',
    ...scenarios.map(([name, about]) => `  ${name.padEnd(17)} ${about}`),
    '',
    `--seconds S      measured seconds per load (default ${BENCH.secondsDefault}), after a warm-up`,
    '--count N        number of keys in "subscribers" (default 1000000)',
    '--only REGEXP    measure only the rows of "features", "fairness", "totals", "load" or "go" whose names match',
    '--against CLONE  in "load", also measure the members and the client of this built clone',
    `--repeats N      runs per scenario, each with its own baseline; medians are reported (default ${BENCH.repeats} or 1, by scenario)`,
    '--json FILE      also write the report as JSON',
    '--markdown FILE  also write the report as Markdown, with SVG charts next to it',
    '--members N      cluster size, 1 or 3 (default depends on the scenario)',
    '--assert         exit with code 1 if a target is missed',
    '--profile DIR    write CPU profiles of the driver and the servers, and print their top functions (skews the figures)',
    '--shrink N       divide scenario sizes by N for a quick trial (targets then mean little)',
    '--skip-peers     measure only Leasehold (--publish then saves its results, and rewrites nothing)',
    '--publish        measure the figures of docs/performance.md and the README, and rewrite their tables and charts',
    '--resume         measure only the scenarios that the last --publish missed, or that made it refuse',
    '--render         rewrite them from the results that --publish saved (default bench/results/published.json)',
    '--compare        print the figures of two JSON files side by side',
  ].join('\n')
}

function parseNumber(text: string | undefined, flag: string, bounds: [number, number, boolean], problems: string[]) {
  if (text === undefined) return undefined
  const [min, max, whole] = bounds
  const value = /^[0-9]+(\.[0-9]+)?$/.test(text) ? Number(text) : Number.NaN
  if (value >= min && value <= max && (!whole || Number.isInteger(value))) return value
  problems.push(`--${flag}: expects ${whole ? 'a whole number' : 'a number'} from ${min} to ${max}, got "${text}"`)
  return undefined
}

function parsePattern(text: string | undefined, problems: string[]): RegExp | undefined {
  try {
    return text === undefined ? undefined : new RegExp(text)
  } catch {
    problems.push(`--only: expects a regular expression, got "${text}"`)
    return undefined
  }
}

const FLAGS = {
  seconds: { type: 'string' },
  count: { type: 'string' },
  only: { type: 'string' },
  against: { type: 'string' },
  repeats: { type: 'string' },
  json: { type: 'string' },
  markdown: { type: 'string' },
  members: { type: 'string' },
  profile: { type: 'string' },
  shrink: { type: 'string' },
  assert: { type: 'boolean' },
  publish: { type: 'boolean' },
  render: { type: 'boolean' },
  compare: { type: 'boolean' },
  resume: { type: 'boolean' },
  'skip-peers': { type: 'boolean' },
  help: { type: 'boolean' },
} as const

/** The scenarios that accept --only. */
const WITH_ROWS = ['features', 'fairness', 'totals', 'load', 'go']

/** The other flags that each mode accepts. */
const MODE_FLAGS: Readonly<Record<'publish' | 'render' | 'compare', readonly string[]>> = {
  publish: ['json', 'seconds', 'shrink', 'skip-peers', 'resume'],
  render: ['json'],
  compare: [],
}

function scenarioProblems([scenario, ...more]: readonly string[], scenarios: readonly string[]): string[] {
  const problems: string[] = []
  if (scenario === undefined) problems.push('SCENARIO is missing')
  else if (!scenarios.includes(scenario)) problems.push(`unknown scenario "${scenario}"`)
  if (more.length > 0) problems.push(`one scenario at a time, but also got "${more.join(' ')}"`)
  return problems
}

function modeProblems(
  mode: keyof typeof MODE_FLAGS,
  flags: readonly string[],
  positionals: readonly string[],
): string[] {
  const extra = flags.filter((flag) => flag !== mode && flag in FLAGS && !MODE_FLAGS[mode].includes(flag))
  const problems = [...extra.map((flag) => `--${flag}`), ...(mode === 'compare' ? [] : positionals)].map(
    (what) => `--${mode}: cannot be combined with ${what}`,
  )
  if (mode === 'compare' && positionals.length !== 2)
    problems.push(`--compare: expects two files, got ${positionals.length}`)
  return problems
}

/** Returns null for --help. Throws UsageError for invalid arguments. */
export function parseOptions(
  argv: readonly string[],
  scenarios: readonly string[],
): Options | PublishOptions | CompareOptions | null {
  const { values, positionals, tokens } = parseArgs({
    args: [...argv],
    options: FLAGS,
    strict: false,
    allowPositionals: true,
    tokens: true,
  })
  if (values.help === true) return null
  const problems: string[] = []
  const text = (flag: keyof typeof FLAGS): string | undefined => {
    const value = values[flag]
    if (value === true || value === '') problems.push(`--${flag}: needs a value`)
    return typeof value === 'string' && value !== '' ? value : undefined
  }
  for (const token of tokens)
    if (token.kind === 'option' && !(token.name in FLAGS)) problems.push(`${token.rawName}: unknown flag`)

  const mode = (['publish', 'render', 'compare'] as const).find((flag) => values[flag] !== undefined)
  problems.push(
    ...(mode === undefined
      ? scenarioProblems(positionals, scenarios)
      : modeProblems(mode, Object.keys(values), positionals)),
  )
  const resume = values.resume !== undefined
  if (resume && mode === undefined) problems.push('--resume: needs --publish')
  const members = text('members')
  if (members !== undefined && members !== '1' && members !== '3')
    problems.push(`--members: expects 1 or 3, got "${members}"`)
  for (const flag of ['assert', 'publish', 'render', 'compare', 'resume', 'skip-peers'])
    if (typeof values[flag] === 'string') problems.push(`--${flag}: takes no value`)

  const seconds = parseNumber(text('seconds'), 'seconds', [0.1, BENCH.secondsMax, false], problems)
  const count = parseNumber(text('count'), 'count', [1, LIMITS.keyPlansMax, true], problems)
  const repeats = parseNumber(text('repeats'), 'repeats', [1, BENCH.repeatsMax, true], problems)
  const shrink = parseNumber(text('shrink'), 'shrink', [1, 10_000, true], problems)
  const only = parsePattern(text('only'), problems)
  if (only !== undefined && mode === undefined && !WITH_ROWS.includes(positionals[0] ?? ''))
    problems.push('--only: needs the scenario "features", "fairness", "totals", "load", "go" or "costs"')
  const against = text('against')
  if (against !== undefined && mode === undefined && positionals[0] !== 'load')
    problems.push('--against: needs the scenario "load"')
  const json = text('json')
  const markdown = text('markdown')
  const profile = text('profile')
  if (problems.length > 0) throw new UsageError(problems.join('\n'))
  if (mode === 'compare') return { compare: [positionals[0]!, positionals[1]!] }
  const common = { shrink: shrink ?? 1, skipPeers: values['skip-peers'] === true, json }
  if (mode !== undefined) return { measure: mode === 'publish', resume, seconds, ...common }
  return {
    scenario: positionals[0]!,
    seconds: seconds ?? BENCH.secondsDefault,
    count,
    only,
    ...(against !== undefined && { against: resolve(against) }),
    repeats,
    members: members === undefined ? undefined : Number(members),
    markdown,
    profile,
    assert: values.assert === true,
    ...common,
  }
}
