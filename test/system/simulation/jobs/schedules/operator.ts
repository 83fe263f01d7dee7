/** An operator of the schedules, who uses the shipped client's verbs and reads. */
import type { Client } from '@leasehold/client'
import type { Audit } from './audit.js'
import type { Site } from './site.js'

export class Operator {
  readonly client: Client
  readonly #site: Site
  #cursor: string | undefined

  constructor(site: Site) {
    this.#site = site
    this.client = site.cluster.client({ name: 'operator' })
  }

  /** The schedule must be paused, and not triggered, so that only the skip changes it. */
  async skip(audit: Audit): Promise<void> {
    const { name } = audit.job
    let before = await this.client.getJob(name)
    for (; before!.holderCount > 0; before = await this.client.getJob(name)) await this.#site.sleep(500)
    await this.client.skipSchedule(name)
    audit.onSkip(before!, (await this.client.getJob(name))!)
  }

  async trigger(audit: Audit): Promise<void> {
    audit.triggers++
    await this.client.triggerSchedule(audit.job.name)
  }

  /** The schedules that have a run or a retry to finish, or one to start. */
  async busy(): Promise<string[]> {
    const busy: string[] = []
    for (const { name, holderCount, window, schedule } of (await this.client.listJobs()).jobs) {
      const { triggered, paused, missed, owedSince } = schedule!
      const isRetrying = window?.state === 'retrying' && !(missed === 'skip' && (await this.#isGivenUp(name)))
      if (holderCount > 0 || isRetrying || triggered || paused || (missed !== 'skip' && owedSince)) busy.push(name)
    }
    return busy
  }

  /** With `missed: 'skip'`, no retry starts after the grace. The job must then show that it needs attention. */
  async #isGivenUp(name: string): Promise<boolean> {
    const { schedule, runs, failing, overdue } = (await this.client.getJob(name))!
    const dueMs = Date.parse(runs![0]!.span!.scheduledAt)
    return this.#site.dateMs > dueMs + schedule!.graceMs && (failing || overdue)
  }

  /** Gives each audit the successes since the last call. */
  async readHistory(audits: readonly Audit[]): Promise<void> {
    // The last page has no cursor, so the next call reads it again.
    for await (const { events, next } of this.client.history({ after: this.#cursor, limit: 50 })) {
      this.#cursor = next ?? this.#cursor
      for (const { name, token, outcome } of events)
        if (outcome?.result === 'succeeded') audits.find(({ job }) => job.name === name)!.succeeded.add(token)
    }
  }
}
