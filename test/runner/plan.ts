/** Decides which test files share a process, which processes may overlap, and in what order they start. */
import { readdirSync } from 'node:fs'
import { relative } from 'node:path'

/** One test process. */
export interface Job {
  readonly name: string
  /** Source paths, such as `test/machine/lease.test.ts`. */
  readonly files: readonly string[]
  /** How much of CAPACITY it occupies. */
  readonly weight: number
}

/** The total weight that runs at once, chosen for two cores. */
export const CAPACITY = 4
/** How many background jobs run at once. Each takes a little CPU time even from a busy machine. */
export const BACKGROUND_JOBS = 4
export const WEIGHT = {
  /** Runs in virtual time at the lowest priority, on the CPU time that other tests leave idle. */
  background: 0,
  /** A group of quick tests. */
  light: 1,
  normal: 2,
  /** Asserts on real time, or saturates the machine. Only background jobs run beside it. */
  exclusive: CAPACITY,
} as const

/** Long tests by path prefix, in the order in which they start: the slowest first. The longest matching prefix applies. */
const LONG: readonly (readonly [weight: number, ...prefixes: string[]])[] = [
  [WEIGHT.background, 'simulation/raft', 'simulation/etcd', 'simulation/clock/clock-faults', 'simulation/'],
  [WEIGHT.background, 'replica/', 'member/procedures', 'machine/pools/', 'machine/heap', 'etcd/slow'],
  // These compile, which starves a test that runs beside them.
  [WEIGHT.normal, 'install/installs', 'install/programs', 'repo/dockerfile'],
  // These run in virtual time, but have limits in real time.
  [WEIGHT.normal, 'quota/sweeps', 'replica/membership/'],
  [WEIGHT.normal, 'console/', 'tour/', 'kill/', 'cli/cluster/damage', 'deploy/kubernetes', 'python/', 'storage/', ''],
  [
    WEIGHT.exclusive,
    'bench/',
    'chaos/chaos',
    'cli/cluster/hung-disk',
    'cli/cluster/limiter-paused',
    'cli/run/run',
    'cli/serve/crash',
    'cli/serve/stopping',
    'client/pool/speed',
    'cluster/limit-controls',
    'deploy/pods',
    'etcd/real/',
    'strace/',
  ],
]
export const RULES = LONG.flatMap(([weight, ...prefixes]) =>
  prefixes.map((prefix) => ({ weight, prefix: `test/${prefix}` })),
)

/** Quick tests that the long suite runs again, with the commit's seed. */
const SEEDED = /^test\/(?:(?:machine|protocol|linearizability|raft)\/.*|http\/(?:.*\/)?fuzz)\.test\.ts$/
/** The job that must cover the protocol and the state machine. */
export const COVERING = 'machine'
/**
 * The folders whose quick tests share a process, because loading and compiling the code costs more than most tests. The
 * jobs take about equally long, and start in this order. The folders that are not listed form the job `other`.
 */
const SHARED: Readonly<Record<string, readonly string[]>> = {
  processes: ['cli', 'cluster', 'kill', 'released', 'tour'],
  http: ['access', 'gateway', 'http', 'session'],
  client: ['client', 'quota'],
  storage: ['etcd', 'peers', 'storage'],
  other: [],
  [COVERING]: ['machine', 'protocol', 'tls'],
}

export const isLong = (file: string): boolean => !file.endsWith('.test.ts')
export const compiled = (file: string): string => file.replace(/^test\/(.*)\.ts$/, 'test/dist/$1.js')

/** Lists the test files, from the sources: the output may still contain deleted ones. */
export function testFiles(): string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter((path) => /^(?!dist\/).*\.(?:test|long|soak)\.ts$/.test(path))
    .map((path) => `test/${path}`)
    .sort()
}

/**
 * Selects files from `all`. A path is a source file or its output, of either suite, or a folder, which stands for its
 * files in the given suite. Throws if a path selects nothing.
 */
export function select(all: readonly string[], paths: readonly string[], long: boolean): string[] {
  const suite = all.filter((file) => (long ? isLong(file) || SEEDED.test(file) : !isLong(file)))
  const selected = paths.flatMap((path) => {
    const source = relative('.', path)
      .replace(/^test\/dist\b/, 'test')
      .replace(/\.js$/, '.ts')
    const files = all.includes(source) ? [source] : suite.filter((file) => file.startsWith(`${source}/`))
    if (files.length > 0) return files
    throw new Error(`${path} is neither a test file nor a folder with *.${long ? 'long' : 'test'}.ts files`)
  })
  return paths.length === 0 ? suite : [...new Set(selected)]
}

/** Returns the jobs that run `files`, in the order in which they start. */
export function plan(files: readonly string[]): Job[] {
  const names = Object.keys(SHARED)
  const jobOf = (file: string) => names.find((name) => SHARED[name]!.includes(file.split('/')[1]!)) ?? 'other'
  const weight = files.some(isLong) ? WEIGHT.normal : WEIGHT.light
  const quick = names
    .map((name) => ({ name, files: files.filter((file) => !isLong(file) && jobOf(file) === name), weight }))
    .filter(({ files }) => files.length > 0)
  const ruleOf = (file: string) =>
    RULES.filter(({ prefix }) => file.startsWith(prefix)).sort((a, b) => b.prefix.length - a.prefix.length)[0]
  return RULES.flatMap((rule) => [
    ...(rule.prefix === 'test/' ? quick : []),
    ...files
      .filter((file) => isLong(file) && ruleOf(file) === rule)
      .map((file) => ({ name: file, files: [file], weight: rule.weight })),
  ])
}

/**
 * Starts the jobs in order, each as soon as its weight fits, and resolves when all have ended. Background jobs have a
 * queue of their own.
 */
export async function schedule(jobs: readonly Job[], run: (job: Job) => Promise<void>): Promise<void> {
  const waiting = jobs.filter(({ weight }) => weight === WEIGHT.background)
  const workers = Array.from({ length: BACKGROUND_JOBS }, async () => {
    for (let job = waiting.shift(); job !== undefined; job = waiting.shift()) await run(job)
  })
  const running = new Set<Promise<void>>()
  let load = 0
  for (const job of jobs.filter(({ weight }) => weight !== WEIGHT.background)) {
    while (load + job.weight > CAPACITY) await Promise.race(running)
    load += job.weight
    const ended: Promise<void> = run(job).then(() => {
      load -= job.weight
      running.delete(ended)
    })
    running.add(ended)
  }
  await Promise.all([...workers, ...running])
}
