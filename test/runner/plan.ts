/** Decides which test files share a process, which processes may overlap, and in what order they start. */
import { isQuick, isUnder, kindOf } from './files.js'

/**
 * - `background` jobs run in virtual time at the lowest priority, on the CPU time that the others leave idle.
 * - `shared` jobs overlap.
 * - An `exclusive` job may measure real time, so only background jobs run beside it. The gate has none.
 */
export type Lane = 'background' | 'shared' | 'exclusive'

/** One test process. */
export interface Job {
  readonly name: string
  /** Source paths, such as `test/machine/lease.test.ts`. */
  readonly files: readonly string[]
  readonly lane: Lane
}

/** How many jobs of a lane run at once, chosen for two cores. Tests with real processes wait for half of their time. */
export const JOBS_MAX: Readonly<Record<Lane, number>> = { background: 2, shared: 3, exclusive: 1 }

/** The slow tests that run in virtual time. */
export const VIRTUAL = ['simulation/', 'replica/', 'quota/', 'machine/', 'member/procedures', 'etcd/slow']
/** These start first, so that a run does not end with one long job on an idle machine. */
export const SLOWEST = ['simulation/', 'console/', 'tour/', 'python/', 'deploy/']

/**
 * The folders whose quick tests share a process, because loading and compiling the code costs more than most tests. The
 * jobs start in this order. The folders that are not listed form the job `other`.
 */
const SHARED: Readonly<Record<string, readonly string[]>> = {
  other: [],
  machine: ['machine/', 'protocol/', 'tls/'],
  processes: ['cli/', 'cluster/', 'kill/', 'released/', 'tour/'],
  http: ['access/', 'gateway/', 'http/', 'session/'],
  client: ['client/', 'quota/'],
  storage: ['etcd/', 'peers/', 'storage/'],
}

function laneOf(file: string): Lane {
  if (isUnder(file, VIRTUAL)) return 'background'
  return kindOf(file) === 'soak' ? 'exclusive' : 'shared'
}

/** Returns the jobs that run `files`, in the order in which each lane starts them. */
export function plan(files: readonly string[]): Job[] {
  const names = Object.keys(SHARED)
  const jobOf = (file: string) => names.find((name) => isUnder(file, SHARED[name]!)) ?? 'other'
  const quick = names
    .map(
      (name): Job => ({ name, files: files.filter((file) => isQuick(file) && jobOf(file) === name), lane: 'shared' }),
    )
    .filter(({ files }) => files.length > 0)
  const slow = files
    .filter((file) => !isQuick(file))
    .sort((a, b) => Number(isUnder(b, SLOWEST)) - Number(isUnder(a, SLOWEST)))
  return [...quick, ...slow.map((file) => ({ name: file, files: [file], lane: laneOf(file) }))]
}

/** Runs the shared jobs and then the exclusive ones, with the background jobs beside both. */
export async function schedule(jobs: readonly Job[], run: (job: Job) => Promise<void>): Promise<void> {
  async function runLane(lane: Lane): Promise<void> {
    const waiting = jobs.filter((job) => job.lane === lane)
    const work = async () => {
      for (let job = waiting.shift(); job !== undefined; job = waiting.shift()) await run(job)
    }
    await Promise.all(Array.from({ length: JOBS_MAX[lane] }, work))
  }
  await Promise.all([runLane('background'), runLane('shared').then(() => runLane('exclusive'))])
}
