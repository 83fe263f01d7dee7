/** Writes many rows in batches of bounded size. The rows must not be live yet, because the load is not atomic. */
import type { Key, Value, Volume, VolumeBatch } from '../../ports/index.js'

const BATCH_ROWS = 2_000
const BATCH_BYTES = 1_048_576

export class BulkLoader {
  readonly #volume: Pick<Volume, 'batch'>
  #batch: VolumeBatch
  #rows = 0
  #bytes = 0

  constructor(volume: Pick<Volume, 'batch'>) {
    this.#volume = volume
    this.#batch = volume.batch()
  }

  async put(key: Key, value: Value): Promise<void> {
    this.#batch.put(key, value)
    this.#rows += 1
    this.#bytes += value.length
    if (this.#rows >= BATCH_ROWS || this.#bytes >= BATCH_BYTES) await this.end()
  }

  /** Writes the row with its prefix replaced by `live`. */
  putWithPrefix(live: number, key: Key, value: Value): Promise<void> {
    const moved = Uint8Array.from(key)
    moved[0] = live
    return this.put(moved, value)
  }

  /** Commits the pending rows. The loader remains usable. */
  async end(): Promise<void> {
    if (this.#rows === 0) return
    const batch = this.#batch
    this.#batch = this.#volume.batch()
    this.#rows = 0
    this.#bytes = 0
    await batch.commit()
  }
}
