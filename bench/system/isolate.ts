/**
 * A scenario in a process of its own: it finds neither the heap nor the compiled code that others have left behind, so that its figures do
 * not depend on what ran before it.
 */
import { fork, type StdioOptions } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { ScenarioReport } from '../report/report.js'
import type { RunOptions } from '../run.js'

/** What the process is asked for; it answers with the report. */
export interface Asked {
  readonly scenario: string
  readonly options: Omit<RunOptions, 'say' | 'network'>
  readonly parent: string
}

/** So much of what it said last on standard error comes with a failure. */
const SAID_CHARS = 4_000

/** `under`: put in front of its command. Rejects where the process ends without a report, with what it said on standard error. */
export function inOwnProcess(asked: Asked, under: readonly string[] = []): Promise<ScenarioReport> {
  return new Promise((resolve, reject) => {
    const [execPath, ...execArgv] = [...under, process.execPath]
    const stdio = ['inherit', 'inherit', 'pipe', 'ipc'] satisfies StdioOptions
    const options = { execPath, execArgv, serialization: 'advanced', stdio } as const
    const child = fork(fileURLToPath(new URL('./isolate.child.js', import.meta.url)), options)
    let report: ScenarioReport | null = null
    let said = ''
    child.stderr!.setEncoding('utf8').on('data', (text: string) => {
      process.stderr.write(text)
      said = (said + text).slice(-SAID_CHARS)
    })
    child.on('message', (message) => {
      report = message as ScenarioReport
    })
    child.once('error', reject)
    child.once('close', (code, signal) => {
      if (report !== null && code === 0) resolve(report)
      else reject(new Error(`the process of ${asked.scenario} ended with ${signal ?? code}: ${said.trim()}`))
    })
    child.send(asked)
  })
}
