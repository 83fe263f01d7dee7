/**
 * Packs many rows into one buffer. That takes two objects per chunk instead of four per row, and the result can be
 * transferred between threads without copying.
 */
import type { PackedRows, Value } from '../../ports/index.js'

/** Maximum UTF-8 size of one UTF-16 code unit. */
const CHARACTER_BYTES_MAX = 3

/** Writes keys as UTF-8. The buffer is not pooled, so it is safe to transfer. */
export function packRows(rows: readonly (readonly [string, Value])[]): PackedRows {
  let capacity = 0
  for (const [key, value] of rows) capacity += key.length * CHARACTER_BYTES_MAX + value.length
  const bytes = Buffer.allocUnsafeSlow(capacity)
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
