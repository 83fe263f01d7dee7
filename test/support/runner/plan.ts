/** Decides which test files share a process, which processes may overlap, and in what order they start. */
import { dirname } from 'node:path'
import { isQuick, isUnder, kindOf } from './files.js'

/** One test process. */
export interface Job {
  readonly name: string
  /** Source paths, such as `test/server/machine/lease.test.ts`. */
  readonly files: readonly string[]
  /** Whether it runs alone, because it may measure real time or is one of SATURATING. */
  readonly exclusive: boolean
}

/** How many jobs run at once, chosen for two cores. Tests with real processes wait for half of their time. */
export const JOBS_MAX = 4

/** The soak's tests that run in virtual time, and so may overlap. */
export const VIRTUAL = ['system/simulation/', 'server/machine/']
/** The long tests that start so many programs at once that they and any other job would starve each other. */
export const SATURATING = ['system/conformance/']
/** The tests that download packages. */
export const DOWNLOADING = ['packaging/', 'system/guest/', 'system/repo/dockerfile.soak.ts']
/** These start first, in this order, so that a run does not end with one long job on an idle machine. */
export const SLOWEST = [
  'python/',
  'console/',
  'docs/tour/',
  'system/simulation/',
  'system/released/',
  'system/chaos/',
  'server/cli/',
  'deploy/',
]
/** The long tests of a folder share a process, except for these, which measure its heap or change its global state. */
export const UNSHARED = ['server/machine/heap-bytes', 'client/retention', 'client/tracing', 'system/chaos/']

/**
 * The folders whose quick tests share a process, because loading and compiling the code costs more than most tests. The
 * jobs start in this order. The folders that are not listed form the job `other`.
 */
const SHARED: Readonly<Record<string, readonly string[]>> = {
  client: ['client/', 'server/quota/'],
  other: [],
  machine: ['server/machine/', 'protocol/', 'server/net/tls/'],
  processes: ['server/cli/', 'system/cluster/', 'system/kill/', 'system/released/', 'docs/tour/'],
  http: ['server/api/access/', 'server/api/gateway/', 'server/api/http/', 'server/api/session/'],
  storage: ['server/log/external/', 'server/log/etcd/', 'server/net/peers/', 'server/storage/'],
}

function isExclusive(file: string): boolean {
  const kind = kindOf(file)
  return kind === 'soak' ? !isUnder(file, VIRTUAL) : kind === 'long' && isUnder(file, SATURATING)
}

function jobNameOf(file: string): string {
  if (isQuick(file)) return Object.keys(SHARED).find((name) => isUnder(file, SHARED[name]!)) ?? 'other'
  return kindOf(file) === 'long' && !isUnder(file, UNSHARED) ? dirname(file) : file
}

function rankOf(file: string): number {
  const rank = isExclusive(file) ? -1 : SLOWEST.findIndex((prefix) => isUnder(file, [prefix]))
  return rank < 0 ? SLOWEST.length : rank
}

/** Returns the jobs that run `files`, in the order in which they start. */
export function plan(files: readonly string[]): Job[] {
  const slow = files.filter((file) => !isQuick(file)).sort((a, b) => rankOf(a) - rankOf(b))
  return [...new Set([...Object.keys(SHARED), ...slow.map(jobNameOf)])].flatMap((name) => {
    const own = files.filter((file) => jobNameOf(file) === name)
    return own.length === 0 ? [] : { name, files: own, exclusive: own.some(isExclusive) }
  })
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
