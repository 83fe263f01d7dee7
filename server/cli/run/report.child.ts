/** Entry point of the process that reports a run's outcome after `leasehold run` has exited during an outage. */
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { type PendingReport, sendReport } from './report.js'

const PAUSE_MS = 250

const { report, forMs } = (await json(process.stdin)) as { report: PendingReport; forMs: number }
const endMs = performance.now() + forMs
while ((await sendReport(report)) === 'unavailable' && performance.now() < endMs) await sleep(PAUSE_MS)
