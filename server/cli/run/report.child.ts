/** Entry point of the process that reports a run's outcome after `leasehold run` has exited during an outage. */
import { closeSync } from 'node:fs'
import { json } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { inheritedStdio } from './descriptors.js'
import { type PendingReport, sendReport } from './report.js'

const PAUSE_MS = 250

// A descriptor of the caller may hold a file lock, or a pipe that somebody waits for.
for (const fd of inheritedStdio()) if (typeof fd === 'number') closeSync(fd)

const { report, forMs } = (await json(process.stdin)) as { report: PendingReport; forMs: number }
const endMs = performance.now() + forMs
while ((await sendReport(report)) === 'unavailable' && performance.now() < endMs) await sleep(PAUSE_MS)
