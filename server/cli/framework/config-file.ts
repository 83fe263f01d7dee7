/** Reads the `--config` file: one JSON object. Rejects anything that another parser might read differently. */
import { scanJson } from '@leasehold/protocol'
import { readTextFile } from '../io/text-file.js'

/** Nesting limit. Settings are flat, so any small value works. */
const DEPTH_MAX = 4

/** Throws an Error that describes what is wrong with the file. */
export function readConfigFile(path: string): Readonly<Record<string, unknown>> {
  const text = readTextFile(path)
  if (text.trim() === '') throw new Error('is empty: expects one JSON object')
  let parsed: unknown
  try {
    parsed = JSON.parse(text)
  } catch (error) {
    throw new Error(
      `${withLineAndColumn((error as Error).message, text)}. JSON allows no comments and no trailing commas`,
    )
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) throw new Error('expects one JSON object')
  // JSON.parse silently keeps the last of two duplicate keys.
  scanJson(text, DEPTH_MAX)
  return parsed as Record<string, unknown>
}

/** Adds the line and column to a JSON.parse error. Older versions of V8 report only the offset. */
function withLineAndColumn(original: string, text: string): string {
  // Some versions quote the source over several lines.
  const message = original.replaceAll(/\s+/g, ' ')
  const position = /at position (\d+)$/.exec(message)?.[1]
  if (position === undefined) return message
  const before = text.slice(0, Number(position)).split('\n')
  return `${message} (line ${before.length} column ${before.at(-1)!.length + 1})`
}
