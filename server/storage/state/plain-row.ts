/** Reads what nearly every state row is made of: one flat, plain array. A million are read at a start, and a general decoder would be a sixth of its time. */
import { PlainReader } from '@leasehold/protocol'

const FLAT = { depthMax: 1, itemsMax: 65_536 } as const

export class PlainRow {
  readonly #reader = new PlainReader()

  /** The fields in `bytes[from, end)`, or null where they are not plain. */
  read(bytes: Uint8Array, from: number, end = bytes.length): readonly unknown[] | null {
    return this.#reader.read(bytes, from, end, FLAT)
  }
}
