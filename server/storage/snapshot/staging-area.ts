/**
 * Writes an incoming snapshot under the inactive prefix. Each row is verified on arrival. At the end, the counts, state
 * digest and history chain are checked against the first and last chunks. The history index is rebuilt locally. Nothing
 * takes effect until the live prefix is switched, except that pages of the history archive are added as they arrive.
 */
import type { Key, Value, Volume } from '../../ports/index.js'
import { CorruptionError } from '../errors.js'
import { getU32 } from '../format/bytes.js'
import { KIND, SEQ_KEY_BYTES, seqKey, seqOfKey } from '../format/key-layout.js'
import { verifyRow } from '../format/rows.js'
import type { Superblock } from '../format/superblock.js'
import { type ArchivePage, decodePage, PAGE_BYTES_MAX, pageRows } from '../history/archive-rows.js'
import { hexOf } from '../history/hash-chain.js'
import { decodeSegmentRow } from '../history/read-rows.js'
import { encodeBlock, OpenBlock, SEGMENT_BYTES_MAX } from '../history/segments.js'
import { Digest, toDigestTag } from '../state/digest.js'
import { BulkLoader } from './bulk-loader.js'
import { CHUNK, type Chunk, ChunkReader } from './chunks.js'
import { DATE_MS_MAX, decodeHead, decodeTakenAt, type SnapshotHead, superblockFromHead } from './header.js'

const ROW_HEAD = 6
const KEY_BYTES_MAX = 4_096
/** The largest rows are history segments, which can exceed their limit by one entry's events. More is corruption. */
const VALUE_BYTES_MAX = 32 * SEGMENT_BYTES_MAX

/** The size of the row whose header begins at `at`, header included. Throws a CorruptionError. */
function rowBytes(bytes: Uint8Array, at: number): number {
  const keyBytes = (bytes[at]! << 8) | bytes[at + 1]!
  const valueBytes = getU32(bytes, at + 2)
  if (keyBytes === 0 || keyBytes > KEY_BYTES_MAX || valueBytes > VALUE_BYTES_MAX) {
    throw new CorruptionError('The snapshot has a row with an invalid length.')
  }
  return ROW_HEAD + keyBytes + valueBytes
}

/** When a backup was taken, in Unix time. */
export interface BackupTime {
  /** Null if it comes from a version before 0.3.0. */
  readonly takenAtMs: number | null
  /** The time of its last history event, which precedes the backup. Null if it has no history. */
  readonly lastEventAtMs: number | null
}

export class StagingArea {
  readonly #live: number
  readonly #loader: BulkLoader
  readonly #reader = new ChunkReader()
  #head: SnapshotHead | null = null
  #complete = false
  #takenAtMs: number | null = null
  #lastEventAtMs: number | null = null
  /** A row that spans chunks: first its header, then a buffer of its full size, so that each byte is copied once. */
  #partial: Uint8Array = Buffer.alloc(ROW_HEAD)
  #partialBytes = 0
  #rows = 0
  #bytes = 0
  #lastKey: Uint8Array = new Uint8Array(0)
  readonly #digest = new Digest()
  readonly #open = new OpenBlock()
  /** The sequence number and previous hash that the next history segment must have. Null before the first. */
  #next: { readonly seq: number; readonly hash: string } | null = null

  readonly #onArchived: (page: ArchivePage) => Promise<void>
  /** The slices of an archive page that have arrived. */
  #pageSlices: Uint8Array = new Uint8Array(0)
  #archivedLast = 0

  /** The prefix must be empty. So must the archive, unless `onArchived` adds the pages to it. */
  constructor(volume: Pick<Volume, 'batch'>, live: number, onArchived?: (page: ArchivePage) => Promise<void>) {
    this.#onArchived = onArchived ?? ((page) => this.#putPage(page))
    this.#live = live
    this.#loader = new BulkLoader(volume)
  }

  get head(): SnapshotHead | null {
    return this.#head
  }
  get time(): BackupTime {
    return { takenAtMs: this.#takenAtMs, lastEventAtMs: this.#lastEventAtMs }
  }
  /** True when the whole snapshot has been received, verified and made durable. */
  get complete(): boolean {
    return this.#complete
  }
  /** The superblock for the staged rows. Valid once `complete` is true. */
  get superblock(): Superblock {
    const superblock = superblockFromHead(this.#head!)
    superblock.history.openFirst = this.#open.first ?? superblock.history.last + 1
    return superblock
  }

  /** Adds the next chunk. After a CorruptionError or a volume error, the staged rows are unusable. */
  async add(chunk: Uint8Array): Promise<void> {
    if (this.#complete) throw new CorruptionError('The snapshot continues after its end.')
    const opened = this.#reader.open(chunk)
    const { kind, payload } = opened
    if (kind === CHUNK.head && this.#head === null) this.#head = decodeHead(payload)
    else if (this.#head === null) throw new CorruptionError('The snapshot does not start with a header.')
    else if (kind === CHUNK.rows) await this.#addRows(payload)
    else if (kind === CHUNK.end) await this.#finish(opened)
    else if (kind === CHUNK.taken) this.#takenAtMs = decodeTakenAt(payload)
    else if (kind === CHUNK.archive) await this.#addPageSlice(payload)
    else if (kind < CHUNK.optional) throw new CorruptionError(`The snapshot has a chunk of unknown kind ${kind}.`)
  }

  async #addPageSlice(payload: Uint8Array): Promise<void> {
    this.#pageSlices = Buffer.concat([this.#pageSlices, payload.subarray(1)])
    if (payload[0] !== 1 && this.#pageSlices.length <= PAGE_BYTES_MAX) return
    const page = decodePage(this.#pageSlices)
    this.#pageSlices = new Uint8Array(0)
    if (page.head.first <= this.#archivedLast)
      throw new CorruptionError(`History event ${page.head.first} is out of place.`)
    this.#archivedLast = page.head.last
    await this.#onArchived(page)
  }

  async #putPage(page: ArchivePage): Promise<void> {
    for (const [key, value] of pageRows(page)) await this.#loader.put(key, value)
  }

  async #addRows(payload: Uint8Array): Promise<void> {
    this.#bytes += payload.length
    let at = 0
    while (at < payload.length) {
      const left = payload.length - at
      const size = this.#partialBytes === 0 && left >= ROW_HEAD ? rowBytes(payload, at) : Number.POSITIVE_INFINITY
      if (size <= left) {
        await this.#addEncodedRow(payload.subarray(at, at + size))
        at += size
        continue
      }
      const count = Math.min(this.#partial.length - this.#partialBytes, left)
      this.#partial.set(payload.subarray(at, at + count), this.#partialBytes)
      this.#partialBytes += count
      at += count
      if (this.#partialBytes === this.#partial.length) await this.#onPartialFull()
    }
  }

  /** Called when the partial buffer is full, with either a row header or a whole row. */
  async #onPartialFull(): Promise<void> {
    const row = this.#partial
    if (row.length === ROW_HEAD) {
      this.#partial = Buffer.alloc(rowBytes(row, 0))
      this.#partial.set(row)
      return
    }
    this.#partial = Buffer.alloc(ROW_HEAD)
    this.#partialBytes = 0
    await this.#addEncodedRow(row)
  }

  #addEncodedRow(row: Uint8Array): Promise<void> {
    const valueAt = row.length - getU32(row, 2)
    const key = new Uint8Array(1 + valueAt - ROW_HEAD)
    key[0] = this.#live
    key.set(row.subarray(ROW_HEAD, valueAt), 1)
    return this.#addRow(key, row.subarray(valueAt))
  }

  async #addRow(key: Key, value: Value): Promise<void> {
    if (Buffer.compare(key, this.#lastKey) <= 0) throw new CorruptionError('The rows of the snapshot are out of order.')
    this.#lastKey = key
    this.#rows += 1
    if (key[1] === KIND.state) this.#digest.add(toDigestTag(verifyRow(key, value, 'A state row')))
    else if (key[1] === KIND.segment && key.length === SEQ_KEY_BYTES) await this.#addSegment(key, value)
    else throw new CorruptionError('The snapshot has a row that is neither state nor history.')
    await this.#loader.put(key, value)
  }

  async #addSegment(key: Key, value: Value): Promise<void> {
    const segment = decodeSegmentRow(key, value)
    const { head } = segment
    const { historyFirst, historyLast } = this.#head!
    const begins = this.#next === null && head.first <= historyFirst && head.last >= historyFirst
    const follows = head.first === this.#next?.seq && head.previous === this.#next.hash
    if (!(begins || follows) || head.first !== seqOfKey(key) || head.last > historyLast) {
      throw new CorruptionError(`The history's hash chain is broken at event ${head.first}.`)
    }
    this.#next = { seq: head.last + 1, hash: head.hash }
    const wallMs = segment.events.at(-1)?.wallMs ?? 0
    this.#lastEventAtMs = wallMs > 0 && wallMs <= DATE_MS_MAX ? wallMs : null
    this.#open.addSegment(segment)
    if (!this.#open.full) return
    const block = this.#open.close()
    await this.#loader.put(seqKey(this.#live, KIND.block, block.first), encodeBlock(this.#live, block).value)
  }

  async #finish(end: Chunk): Promise<void> {
    const { rows, bytes } = this.#reader.end(end)
    if (rows !== this.#rows || bytes !== this.#bytes || this.#partialBytes + this.#pageSlices.length > 0) {
      throw new CorruptionError(
        `The snapshot has ${this.#rows} rows in ${this.#bytes} bytes, but its last chunk declares ${rows} in ${bytes}.`,
      )
    }
    const head = this.#head!
    if (!this.#digest.matches(head)) throw new CorruptionError("The state does not match the snapshot header's digest.")
    if (head.historyFirst <= head.historyLast) {
      const reached = this.#next?.seq === head.historyLast + 1 && this.#next.hash === hexOf(head.historyHash)
      if (!reached) throw new CorruptionError(`History event ${head.historyLast} does not match the snapshot header.`)
    }
    await this.#loader.end()
    this.#complete = true
  }
}
