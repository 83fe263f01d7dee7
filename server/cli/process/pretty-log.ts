/** Formats a JSON log line for a terminal. Separate from logger.ts, so that `dev` does not have to load pino. */
import { printable } from '../io/output.js'

/** `17:03:21.042 info  serving  url=http://127.0.0.1:7420` */
export function prettyLogLine(line: string): string {
  const { time, level, event, member: _, ...fields } = JSON.parse(line) as Record<string, unknown>
  const rest = Object.entries(fields).map(([key, value]) => {
    return `  ${key}=${typeof value === 'string' ? value : JSON.stringify(value)}`
  })
  return `${String(time).slice(11, 23)} ${String(level).padEnd(5)} ${event}${printable(rest.join(''))}\n`
}
