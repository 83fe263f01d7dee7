/** Decides which test files share a process, which processes may overlap, and in what order they start. */
import { isQuick, isUnder, kindOf } from './files.js'

/** One test process. */
export interface Job {
  readonly name: string
  /** Source paths, such as `test/machine/lease.test.ts`. */
  readonly files: readonly string[]
  /** Whether it may measure real time, and so runs alone. No job of the gate does. */
  readonly exclusive: boolean
}

/** How many jobs run at once, chosen for two cores. Tests with real processes wait for half of their time. */
export const JOBS_MAX = 4

/** The slow tests that run in virtual time. They start first, so that they do not compete with real processes. */
export const VIRTUAL = ['simulation/', 'replica/', 'quota/', 'machine/', 'member/procedures', 'etcd/slow']
/** These start next, so that a run does not end with one long job on an idle machine. */
export const SLOWEST = ['chaos/', 'console/', 'tour/', 'python/', 'deploy/']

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

const isExclusive = (file: string): boolean => kindOf(file) === 'soak' && !isUnder(file, VIRTUAL)

function rankOf(file: string): number {
  if (isUnder(file, VIRTUAL)) return 0
  return isUnder(file, SLOWEST) && !isExclusive(file) ? 1 : 2
}

/** Returns the jobs that run `files`, in the order in which they start. */
export function plan(files: readonly string[]): Job[] {
  const names = Object.keys(SHARED)
  const jobOf = (file: string) => names.find((name) => isUnder(file, SHARED[name]!)) ?? 'other'
  const quick = names
    .map(
      (name): Job => ({ name, files: files.filter((file) => isQuick(file) && jobOf(file) === name), exclusive: false }),
    )
    .filter(({ files }) => files.length > 0)
  const slow = files.filter((file) => !isQuick(file)).sort((a, b) => rankOf(a) - rankOf(b))
  return [...quick, ...slow.map((file) => ({ name: file, files: [file], exclusive: isExclusive(file) }))]
}

/** Runs the jobs that may overlap, and then the exclusive ones. */
export async function schedule(jobs: readonly Job[], run: (job: Job) => Promise<void>): Promise<void> {
  const waiting = jobs.filter(({ exclusive }) => !exclusive)
  const work = async () => {
    for (let job = waiting.shift(); job !== undefined; job = waiting.shift()) await run(job)
  }
  await Promise.all(Array.from({ length: JOBS_MAX }, work))
  for (const job of jobs) if (job.exclusive) await run(job)
}
