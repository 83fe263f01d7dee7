/** Text as people's editors save it. What cannot be read for certain is refused: half-read text would be other text. */
import { readFileSync } from 'node:fs'

/** A byte-order mark says how the rest is written, and is no part of the text. */
const MARKS: readonly (readonly [encoding: string, ...bytes: number[]])[] = [
  ['utf-16le', 0xff, 0xfe],
  ['utf-16be', 0xfe, 0xff],
]

/** The file's text: UTF-8, or UTF-16 that is marked as such. Throws an Error that says what is wrong with the file. */
export function readTextFile(path: string): string {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EISDIR') throw new Error('is a folder, not a file')
    throw error
  }
  return decodeText(bytes)
}

/** Throws as readTextFile does. */
export function decodeText(bytes: Uint8Array): string {
  const marked = MARKS.find(([, ...mark]) => mark.every((byte, at) => bytes[at] === byte))
  let text: string
  try {
    text = new TextDecoder(marked?.[0] ?? 'utf-8', { fatal: true }).decode(bytes)
  } catch {
    throw new Error(marked === undefined ? `is not UTF-8, ${where(bytes)}: save it as UTF-8` : 'is damaged UTF-16')
  }
  if (text.includes('\0')) throw new Error('is no text: it holds zero bytes, as UTF-16 without its mark does')
  return text
}

/** The line of the first byte that is not UTF-8. */
function where(bytes: Uint8Array): string {
  const decoder = new TextDecoder('utf-8', { fatal: true })
  let line = 1
  for (let from = 0; from < bytes.length; line++) {
    const found = bytes.indexOf(10, from)
    const end = found < 0 ? bytes.length : found
    try {
      decoder.decode(bytes.subarray(from, end))
    } catch {
      break
    }
    from = end + 1
  }
  return `line ${line}`
}
