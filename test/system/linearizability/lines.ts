/**
 * Parses a history file: JSON lines, each the call or the completion of one operation. Parsing is strict: every line
 * that deviates from test/system/linearizability/README.md is reported with its number.
 */
import { TextDecoder } from 'node:util'
import { ExactNumber, parseExactly } from './exact-number.js'
import type { Value } from './model.js'

export const HISTORY_BYTES_MAX = 256 * 1024 * 1024
export const LINE_BYTES_MAX = 16 * 1024
export const LINES_MAX = 4_000_000

/** A valid line. */
export interface Line {
  /** Starts at 1. */
  readonly number: number
  readonly type: 'invoke' | 'ok' | 'fail' | 'info'
  readonly process: number | string
  readonly f: string
  /** Undefined if the line has no key. */
  readonly key: Value | undefined
  readonly value: Value
  readonly timeMs: number | null
}

export interface LineError {
  readonly line: number
  readonly message: string
}

const TYPES = new Set(['invoke', 'ok', 'fail', 'info'])
const FIELDS = new Set(['type', 'process', 'f', 'key', 'value', 'time', 'error'])
const NAME_CHARS_MAX = 255

/** Throws `RangeError` if the history has too many bytes or lines. */
export function readLines(input: Uint8Array): { lines: Line[]; errors: LineError[] } {
  if (input.length > HISTORY_BYTES_MAX) throw new RangeError(`a history has at most ${HISTORY_BYTES_MAX} bytes`)
  // Some shells write redirected output as UTF-16.
  const isUtf16 = input[0] === 0xff && input[1] === 0xfe
  const bytes = isUtf16 ? new TextEncoder().encode(new TextDecoder('utf-16le').decode(input)) : input
  const lines: Line[] = []
  const errors: LineError[] = []
  // Decoding each line separately also strips the byte-order marks in the middle of concatenated files.
  const decoder = new TextDecoder('utf-8', { fatal: true })
  let from = 0
  for (let number = 1; from < bytes.length; number++) {
    if (number > LINES_MAX) throw new RangeError(`a history has at most ${LINES_MAX} lines`)
    const found = bytes.indexOf(10, from)
    const end = found === -1 ? bytes.length : found
    const line = parseLine(bytes.subarray(from, end), number, decoder)
    if (typeof line === 'string') errors.push({ line: number, message: line })
    else if (line !== null) lines.push(line)
    from = end + 1
  }
  return { lines, errors }
}

/** Returns the parsed line, an error message, or null if the line is blank. */
function parseLine(bytes: Uint8Array, number: number, decoder: TextDecoder): Line | string | null {
  if (bytes.length > LINE_BYTES_MAX) return `longer than ${LINE_BYTES_MAX} bytes`
  let text: string
  try {
    text = decoder.decode(bytes)
  } catch {
    return 'not UTF-8'
  }
  if (text.trim() === '') return null
  let parsed: unknown
  try {
    parsed = parseExactly(text)
  } catch {
    return 'not JSON'
  }
  if (parsed === null || typeof parsed !== 'object' || Array.isArray(parsed)) return 'not a JSON object'
  const duplicate = findDuplicateField(text)
  if (duplicate !== null) return `the field ${JSON.stringify(duplicate)} appears twice`
  return parseFields(parsed as Record<string, unknown>, number)
}

function parseFields(parsed: Record<string, unknown>, number: number): Line | string {
  const unknownField = Object.keys(parsed).find((field) => !FIELDS.has(field))
  if (unknownField !== undefined) return `unknown field ${JSON.stringify(unknownField)}`
  const { type, process, f, key, value = null, time = null, error } = parsed
  if (typeof type !== 'string' || !TYPES.has(type)) return 'type must be invoke, ok, fail or info'
  const named = typeof process === 'string' && process.length > 0 && process.length <= NAME_CHARS_MAX
  if (!named && !(Number.isSafeInteger(process) && (process as number) >= 0))
    return `process must be an integer from 0, or a string of 1 to ${NAME_CHARS_MAX} characters`
  if (typeof f !== 'string' || f === '') return 'f must name the operation'
  if (time !== null && !(Number.isFinite(time) && (time as number) >= 0)) return 'time must be milliseconds from 0'
  if (error !== undefined && typeof error !== 'string') return 'error must be a string'
  if (key !== undefined && !(key instanceof ExactNumber) && !['string', 'number', 'boolean'].includes(typeof key))
    return 'key must be a string, a number, true or false'
  return {
    number,
    type: type as Line['type'],
    process: process as number | string,
    f,
    key: key as Value | undefined,
    value: value as Value,
    timeMs: time as number | null,
  }
}

/** Finds a duplicate field of the top-level object. `JSON.parse` would silently keep the last one. */
function findDuplicateField(text: string): string | null {
  const names = new Set<string>()
  let depth = 0
  let awaitsName = false
  for (const [token] of text.matchAll(/"(?:[^"\\]|\\.)*"|[{}[\],]/g)) {
    if (token === '{' || token === '[') {
      depth++
      awaitsName = depth === 1
    } else if (token === '}' || token === ']') depth--
    else if (token === ',') awaitsName = depth === 1
    else if (depth === 1 && awaitsName) {
      awaitsName = false
      const name = JSON.parse(token) as string
      if (names.has(name)) return name
      names.add(name)
    }
  }
  return null
}
