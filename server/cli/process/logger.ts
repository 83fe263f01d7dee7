/** Creates the server's logger, which writes JSON lines or human-readable text. */

import { withoutSecrets } from '@leasehold/protocol'
import { type Logger, pino } from 'pino'
import { REDACTED } from '../../api/http/observability/telemetry.js'
import { prettyLogLine } from './pretty-log.js'

export interface LoggerOptions {
  /** A pino level. */
  readonly level: string
  /** `json` or `text`. */
  readonly format: string
  readonly memberId: string
  readonly write: (line: string) => void
}

export function createLogger({ level, format, memberId, write }: LoggerOptions): Logger {
  return pino(
    {
      level,
      base: { member: memberId },
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      redact: { paths: [...REDACTED], censor: '[redacted]' },
    },
    { write: (line) => write(withoutSecrets(format === 'json' ? line : prettyLogLine(line))) },
  )
}
