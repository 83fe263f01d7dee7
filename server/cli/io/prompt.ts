/** Asks the user a yes-or-no question on the terminal. */
import { createInterface } from 'node:readline'

/** Reads one line of standard input. Anything but y or yes means no, as do the end of input and an interrupt. */
export async function readConsent(signal: AbortSignal): Promise<boolean> {
  if (signal.aborted) return false
  const lines = createInterface({ input: process.stdin, terminal: false, signal })
  try {
    for await (const line of lines) return /^y(es)?$/i.test(line.trim())
    return false
  } finally {
    lines.close()
  }
}
