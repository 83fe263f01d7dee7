/** Reads text files in the encodings that editors commonly save. Rejects ambiguous input rather than misreading it. */
import { readFileSync } from 'node:fs'

/** Byte-order marks, which select the encoding and are not part of the text. */
const BYTE_ORDER_MARKS: readonly (readonly [encoding: string, ...bytes: number[]])[] = [
  ['utf-16le', 0xff, 0xfe],
  ['utf-16be', 0xfe, 0xff],
]

/** Reads UTF-8, or UTF-16 with a byte-order mark. Throws an Error that describes what is wrong with the file. */
export function readTextFile(path: string): string {
  let bytes: Uint8Array
  try {
    bytes = readFileSync(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EISDIR') throw new Error('is a directory, not a file')
    throw error
  }
  return decodeText(bytes)
}

/** Throws like `readTextFile`. */
export function decodeText(bytes: Uint8Array): string {
  const marked = BYTE_ORDER_MARKS.find(([, ...mark]) => mark.every((byte, at) => bytes[at] === byte))
  let text: string
  try {
    text = new TextDecoder(marked?.[0] ?? 'utf-8', { fatal: true }).decode(bytes)
  } catch {
    throw new Error(
      marked === undefined ? `is not UTF-8, ${locateInvalidUtf8(bytes)}: save it as UTF-8` : 'is not valid UTF-16',
    )
  }
  if (text.includes('\0')) throw new Error('contains NUL bytes; if it is UTF-16, save it as UTF-8')
  return text
}

/** Locates the first line that is not valid UTF-8. */
function locateInvalidUtf8(bytes: Uint8Array): string {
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
