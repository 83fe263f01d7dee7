/** The options and results of the client's methods for the records of jobs. */

import type { Duration, JobStatus, JobSummary } from '@leasehold/protocol'
import type { WaitOptions } from '../types.js'

/** Options of `listJobs()`. */
export interface JobListOptions extends WaitOptions {
  /** Lists only names that start with this. */
  readonly prefix?: string | undefined
  /** Lists only those with this status. */
  readonly status?: JobStatus | undefined
  /** The `next` of the previous page. */
  readonly after?: string | undefined
  /**
   * Returns one page of at most this many entries: 1 to 1000. A page that is shorter may still have a `next`.
   * @defaultValue all of them, read in pages, each within `timeout`
   */
  readonly limit?: number | undefined
}

/** Options of `pauseSchedule()`. */
export interface PauseScheduleOptions extends WaitOptions {
  /**
   * Ends the pause after this long: up to 400 days. A number that looks like seconds, such as 3600, is refused: write
   * `'1h'`.
   * @defaultValue it lasts until `resumeSchedule()`
   */
  readonly for?: Duration | undefined
}

/** The result of `listJobs()`: everything, or with `limit` one page. */
export interface JobPage {
  /** The most urgent status first, and then by name. */
  readonly jobs: readonly JobSummary[]
  /** Pass as `after` to get the next page. Null on the last page. */
  readonly next: string | null
}
