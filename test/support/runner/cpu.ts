/** Measures the CPU time of a test process and of its top-level tests, and reports it in TAP comments. */
import { readFileSync } from 'node:fs'
import type { Test } from '#tap'

/** The unit of the times in /proc, on every Linux. */
const TICKS_PER_SECOND = 100
/** The report omits cheaper tests. */
const REPORTED_SECONDS_MIN = 0.01

/** The CPU time of this process and, on Linux, of the descendants that have exited and were waited for. */
function cpuSeconds(): number {
  const { user, system } = process.cpuUsage()
  const own = (user + system) / 1e6
  if (process.platform !== 'linux') return own
  // The command's name may contain spaces. The fields cutime and cstime are the 14th and 15th after it.
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)!.split(' ')
  return own + (Number(fields[13]) + Number(fields[14])) / TICKS_PER_SECOND
}

/** At exit, prints the total, and then each file's setup and tests, the most expensive first. */
export function reportCpuTime(root: Test): void {
  // Each step lasts until the next one starts, because a test's servers exit in its teardown.
  const steps: { readonly name: string; readonly startSeconds: number }[] = []
  const start = (name: string) => steps.push({ name, startSeconds: cpuSeconds() })
  root.on('subtestStart', (file) => {
    start(`${file.name}: (setup)`)
    ;(file as Test).on('subtestStart', (test) => start(`${file.name}: ${test.name}`))
  })
  process.once('exit', () => {
    const total = cpuSeconds()
    const lines = steps
      .map(({ name, startSeconds }, at) => ({ name, seconds: (steps[at + 1]?.startSeconds ?? total) - startSeconds }))
      .filter(({ seconds }) => seconds >= REPORTED_SECONDS_MIN)
      .sort((a, b) => b.seconds - a.seconds)
      .map(({ name, seconds }) => `# CPU ${seconds.toFixed(2)} s: ${name}`)
    console.log([`# total CPU ${total.toFixed(2)} s`, ...lines].join('\n'))
  })
}

/** The total that a process reported, or 0 if it was killed first. */
export const reportedCpuSeconds = (stdout: string): number => Number(/^# total CPU (\S+) s$/m.exec(stdout)?.[1] ?? 0)

/** After `exec`, a process inherits the time of the shell's earlier children, such as the build. */
const INHERITED_SECONDS = cpuSeconds()

/** The elapsed time and the CPU time of this process, with its finished jobs. */
export function describeTotalTime(): string {
  const cpu = process.platform === 'linux' ? ` (CPU ${(cpuSeconds() - INHERITED_SECONDS).toFixed(1)} s)` : ''
  return `${process.uptime().toFixed(1)} s${cpu}`
}
