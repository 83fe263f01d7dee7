/**
 * Packs rows into one buffer, as a volume hands over many of them: two objects for thousands of rows instead of four for
 * each, and they can be given to another thread as they are. It has no imports that work: the thread that reads starts with it.
 */
import type { PackedRows, Value } from '../../ports/index.js'

/** No character of a text takes more bytes in UTF-8. */
const CHARACTER_BYTES_MAX = 3

/** Keys are written as UTF-8. The buffer belongs to these rows alone. */
export function packRows(rows: readonly (readonly [string, Value])[]): PackedRows {
  let room = 0
  for (const [key, value] of rows) room += key.length * CHARACTER_BYTES_MAX + value.length
  const bytes = Buffer.allocUnsafeSlow(room)
  const ends = new Int32Array(2 * rows.length)
  let at = 0
  let end = 0
  for (const [key, value] of rows) {
    end += bytes.write(key, end)
    ends[at] = end
    bytes.set(value, end)
    end += value.length
    ends[at + 1] = end
    at += 2
  }
  return { bytes, ends }
}
