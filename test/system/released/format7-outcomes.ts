/**
 * Writes and reads back the outcome records that format 7 added. It uses HTTP, so that no version of a client decides
 * what is stored. Between them, the records give every field a value, and format7-checks.ts has the effect of each.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { waitFor } from '../../support/until.js'
import { type Body, DAY_MS, request } from './workload.js'

export interface OutcomeState {
  /** Every job, leader and group, by name. */
  readonly jobs: Readonly<Record<string, Body>>
}

/** The TTL of the workers that crash in the archived data. The group remembers a crash for ten TTLs. */
export const CRASH_TTL_MS = 125_000

export const SUCCESS = { runs: 1 }
export const FAILURE = { runs: 1, failures: 1, error: 'DatabaseError 28P01', message: 'wrong password for "bücher"' }
const JOB = { record: 'job' }
const LEADER = { record: 'leader' }
export const PARTITION = { record: 'partition', slots: 2 }
const WORKER = { record: 'workers', slots: 100 }
export const attempts = (count: number): Body => ({ ...JOB, attempts: count, atLeastMs: DAY_MS })

export const leasePath = (name: string): string => `/v1/leases/${encodeURIComponent(name)}`
export const jobPath = (name: string): string => `/v1/jobs/${encodeURIComponent(name)}`

/** Starts and ends recorded work. */
export class Work {
  readonly #url: string

  constructor(url: string) {
    this.#url = url
  }

  /** Returns the fencing token. The next attempt of a window waits for its backoff. */
  async start(name: string, options: Body, key?: string): Promise<number> {
    const body = { holder: 'host-1', ttlMs: DAY_MS, ...options }
    const acquire = () =>
      request(this.#url, 'PUT', leasePath(name), body, key).catch(async (error: Error) => {
        if (!error.message.includes('"state":"retrying"')) throw error
        return sleep(250, null)
      })
    return (await waitFor(`${name} is granted`, acquire)).token as number
  }

  send(name: string, verb: 'renew' | 'release' | 'hang', body: Body): Promise<Body> {
    return request(this.#url, 'POST', `${leasePath(name)}/${verb}`, body)
  }

  /** Starts the work, and reports its outcome with a release or a renewal. */
  async run(name: string, options: Body, report: Body, verb: 'renew' | 'release' = 'release'): Promise<number> {
    const token = await this.start(name, options)
    await this.send(name, verb, { token, ...report })
    return token
  }

  /** Starts the work, and waits until its grant has expired. */
  async crash(name: string, options: Body, ttlMs = 100): Promise<number> {
    const token = await this.start(name, { ...options, ttlMs })
    await sleep(ttlMs)
    const history = `/v1/history?prefix=${encodeURIComponent(name)}&type=expired`
    await waitFor(`${name} has expired`, async () =>
      ((await request(this.#url, 'GET', history)).events as Body[]).some((event) => event.token === token),
    )
    return token
  }
}

/** With `monthEnded`, which is that of `useAllowances`, it also does what takes minutes. */
export async function useOutcomes(url: string, monthEnded?: Promise<void>): Promise<void> {
  const work = new Work(url)
  const isSlow = monthEnded !== undefined
  await work.run('jobs/recovered', JOB, FAILURE)
  await work.run('jobs/deleted', JOB, FAILURE)
  await work.run('windows/abandoned', { ...attempts(3), atLeastMs: 0 }, FAILURE)
  await work.run('windows/failed', { ...attempts(2), holder: 'host-2' }, { runs: 1, failures: 1 })
  await work.crash('windows/running', attempts(2))
  await Promise.all([crashWorkers(work, isSlow ? CRASH_TTL_MS : 100), failRepeatedly(work, isSlow ? 5 : 0), monthEnded])
  await work.run('jobs/recovered', { ...JOB, expectEveryMs: 400 * DAY_MS }, SUCCESS)
  await request(url, 'DELETE', jobPath('jobs/deleted'))
  await Promise.all([runJobs(work), runWindows(work, url), runLeaders(work), runGroups(work)])
}

/** Starts backoffs of 30 s. Call it just before the servers end, because cluster time stops with them. */
export async function startBackoffs(url: string): Promise<void> {
  const work = new Work(url)
  await work.run('windows/backoff', { ...attempts(10), holder: 'host-6' }, FAILURE)
  await work.run('groups/failing', PARTITION, SUCCESS, 'renew')
  await work.run('groups/failing', { ...PARTITION, holder: 'host-2' }, { ...FAILURE, runs: 9, failures: 8 })
}

async function crashWorkers(work: Work, ttlMs: number): Promise<void> {
  await work.start('groups/crashing', { ...PARTITION, slots: 1 })
  for (const holder of ['host-2', 'host-3']) await work.crash('groups/crashing/workers', { ...WORKER, holder }, ttlMs)
}

async function failRepeatedly(work: Work, count: number): Promise<void> {
  for (let at = 1; at <= count; at++)
    await work.run('windows/backoff', { ...attempts(10), holder: `host-${at}` }, FAILURE)
}

async function runJobs(work: Work): Promise<void> {
  const keepMs = DAY_MS / 2
  await work.run('jobs/succeeded', JOB, { ...SUCCESS, keepMs })
  await work.run('jobs/failed', JOB, { runs: 1, failures: 1 })
  await work.run('jobs/failed', { ...JOB, holder: 'host-2' }, { ...FAILURE, keepMs })
  await work.start('jobs/running', JOB)
  await work.run('jobs/reported', JOB, FAILURE, 'renew')
  await work.crash('jobs/expired', JOB)
  await work.run('jobs/overdue', { ...JOB, expectEveryMs: 1_000 }, SUCCESS)
  await work.run('jobs/expected', {}, { ...JOB, expectEveryMs: DAY_MS }, 'renew')
  await work.start('jobs/shared', { ...JOB, slots: 2 })
  await work.run('jobs/shared', { ...JOB, slots: 2, holder: 'host-2' }, FAILURE)
}

async function runWindows(work: Work, url: string): Promise<void> {
  await work.run('windows/retrying', { ...attempts(3), expectEveryMs: DAY_MS }, FAILURE)
  await work.run('windows/succeeded', attempts(3), SUCCESS)
  await work.run('windows/released', attempts(3), {})
  await work.start('windows/revoked', attempts(3))
  await request(url, 'DELETE', leasePath('windows/revoked'))
  await work.start('windows/canceled', attempts(3), 'canceled')
  await request(url, 'POST', `${leasePath('windows/canceled')}/cancel`, undefined, 'canceled')
  for (const report of [FAILURE, SUCCESS]) await work.run('windows/replaced', { ...attempts(1), atLeastMs: 0 }, report)
  await work.run('windows/failed', attempts(2), FAILURE)
  await work.start('windows/running', { ...attempts(2), holder: 'host-2' })
}

async function runLeaders(work: Work): Promise<void> {
  await work.run('leaders/healthy', LEADER, { runs: 5 }, 'renew')
  await work.run('leaders/unowned', LEADER, SUCCESS)
  await work.run('leaders/failing', LEADER, { ...FAILURE, runs: 3, failures: 2 })
  await work.run('leaders/restarted', LEADER, FAILURE)
  await work.crash('leaders/restarted', { ...LEADER, holder: 'host-2' })
  await work.start('leaders/restarted', { ...LEADER, holder: 'host-3' })
}

async function runGroups(work: Work): Promise<void> {
  for (const holder of ['host-1', 'host-2']) {
    await work.start('groups/healthy/workers', { ...WORKER, holder })
    await work.run('groups/healthy', { ...PARTITION, holder }, { runs: 7 }, 'renew')
  }
  await work.start('groups/broken', { ...PARTITION, slots: 1 })
  await work.run('groups/broken/workers', { ...WORKER, holder: 'host-2' }, { ...FAILURE, runs: 3, failures: 3 })

  // Partition 1 has a call from before its success, one that has returned, and four that hang.
  await work.start('groups/hanging', PARTITION)
  const second = { ...PARTITION, holder: 'host-2' }
  for (const report of [FAILURE, SUCCESS]) await work.run('groups/hanging', second, report)
  for (let count = 0; count < 5; count++) {
    const token = await work.crash('groups/hanging', second)
    await work.send('groups/hanging', 'hang', { slot: 1, token, ttlMs: DAY_MS })
    if (count === 0) await work.send('groups/hanging', 'hang', { slot: 1, token, ttlMs: 0 })
  }

  // Both partitions have three hanging calls, so partition 0 probes.
  for (let count = 0; count < 3; count++) {
    const tokens = [await work.start('groups/probing', PARTITION), await work.start('groups/probing', second)]
    for (const [slot, token] of tokens.entries()) {
      await work.send('groups/probing', 'release', { token, ...FAILURE, error: 'timeout' })
      await work.send('groups/probing', 'hang', { slot, token, ttlMs: DAY_MS })
    }
  }
}

export async function outcomeStateAt(url: string): Promise<OutcomeState> {
  const jobs: Record<string, Body> = {}
  for (const { name } of (await request(url, 'GET', '/v1/jobs?limit=100')).jobs as { name: string }[])
    jobs[name] = await request(url, 'GET', jobPath(name))
  return { jobs }
}
