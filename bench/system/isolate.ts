/** Runs a scenario in its own process, so that the heap and JIT state of earlier scenarios cannot affect it. */
import { fork, type StdioOptions } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import type { ScenarioReport } from '../report/report.js'
import type { RunOptions } from '../run.js'

/** The message sent to the child, which replies with the report. */
export interface ScenarioRequest {
  readonly scenario: string
  readonly options: Omit<RunOptions, 'progress' | 'network'>
  readonly parent: string
}

/** Length of the stderr tail included in an error. */
const STDERR_TAIL_CHARS = 4_000

/** Rejects, with the child's stderr, if it exits without a report. */
export function runIsolated(request: ScenarioRequest): Promise<ScenarioReport> {
  return new Promise((resolve, reject) => {
    const stdio = ['inherit', 'inherit', 'pipe', 'ipc'] satisfies StdioOptions
    const options = { execArgv: [], serialization: 'advanced' as const, stdio }
    const child = fork(fileURLToPath(new URL('./isolate.child.js', import.meta.url)), options)
    let report: ScenarioReport | null = null
    let stderr = ''
    child.stderr!.setEncoding('utf8').on('data', (text: string) => {
      process.stderr.write(text)
      stderr = (stderr + text).slice(-STDERR_TAIL_CHARS)
    })
    child.on('message', (message) => {
      report = message as ScenarioReport
    })
    child.once('error', reject)
    child.once('close', (code, signal) => {
      if (report !== null && code === 0) resolve(report)
      else reject(new Error(`scenario ${request.scenario} exited with ${signal ?? code}: ${stderr.trim()}`))
    })
    child.send(request)
  })
}
