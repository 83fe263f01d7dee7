/**
 * Streams a snapshot on demand from a consistent view of the volume: the state at the last checkpoint and the history
 * up to it. Every row is verified before it is sent, so a member never spreads its own corruption.
 */
import type { Key, Value, VolumeReader, VolumeView } from '../../ports/index.js'
import { CorruptionError, toStorageError } from '../errors.js'
import { Writer } from '../format/bytes.js'
import type { Identity } from '../format/identity.js'
import { KIND, kindEnd, plainKey, seqKey } from '../format/key-layout.js'
import { readRow, verifyRow } from '../format/rows.js'
import type { HistoryArchive } from '../history/archive.js'
import type { PageSummary } from '../history/archive-rows.js'
import { hexOf } from '../history/hash-chain.js'
import { decodeSegmentRow, findSegmentKey } from '../history/read-rows.js'
import { readSegmentHead, truncateSegment } from '../history/segments.js'
import { readLivePrefix, readSuperblockRow } from '../open/verify-rows.js'
import { Digest, toDigestTag } from '../state/digest.js'
import type { OutgoingSnapshot } from '../store.js'
import { CHUNK, ChunkWriter, PAYLOAD_BYTES_MAX } from './chunks.js'
import { encodeHead, encodeTakenAt, type SnapshotHead, snapshotHead } from './header.js'

const STATE_ROWS = 256
const SEGMENT_ROWS = 4

export class SnapshotReader implements OutgoingSnapshot {
  readonly head: SnapshotHead
  readonly #view: VolumeView
  readonly #live: number
  readonly #archived: AsyncIterable<Uint8Array>
  readonly #onClosed: () => void
  #closing: Promise<void> | null = null
  #viewClosed: Promise<void> | null = null

  private constructor(
    view: VolumeView,
    live: number,
    head: SnapshotHead,
    archived: AsyncIterable<Uint8Array>,
    onClosed: () => void,
  ) {
    this.#archived = archived
    this.#view = view
    this.#live = live
    this.head = head
    this.#onClosed = onClosed
  }

  /** Takes ownership of `view`. `onClosed` is called exactly once. Throws a StorageError. */
  static async open(
    view: VolumeView,
    identity: Identity,
    archive: HistoryArchive,
    eventsMax: number,
    onClosed: () => void,
  ): Promise<SnapshotReader> {
    // Listed before the first await, so that the view has exactly these pages.
    const pages = eventsMax === Number.POSITIVE_INFINITY ? archive.pages : []
    try {
      const live = await readLivePrefix(view)
      const superblock = await readSuperblockRow(view, live)
      const head = snapshotHead(identity, superblock, eventsMax)
      const older = pages.filter(({ first }) => first < head.historyFirst)
      return new SnapshotReader(view, live, head, archivePayloads(view, archive, older), onClosed)
    } catch (error) {
      await view.close()
      onClosed()
      throw toStorageError(error)
    }
  }

  /** Yields all chunks. Call it only once. Throws a StorageError if a row is corrupt. */
  async *chunks(takenAtMs?: number): AsyncGenerator<Uint8Array> {
    const writer = new ChunkWriter()
    const totals = { rows: 0, bytes: 0 }
    try {
      yield writer.seal(CHUNK.head, encodeHead(this.head))
      if (takenAtMs !== undefined) yield writer.seal(CHUNK.taken, encodeTakenAt(takenAtMs))
      for await (const slice of this.#archived) yield writer.seal(CHUNK.archive, slice)
      for await (const rows of toPayloads(this.#rows(totals), totals)) yield writer.seal(CHUNK.rows, rows)
      yield writer.end(totals)
    } catch (error) {
      throw toStorageError(error)
    } finally {
      await this.#closeView()
    }
  }

  async *#rows(totals: { rows: number }): AsyncGenerator<readonly [Key, Value]> {
    for await (const row of historyRows(this.#view, this.#live, this.head)) {
      totals.rows += 1
      yield row
    }
    const digest = new Digest()
    const [from, to] = [plainKey(this.#live, KIND.state), kindEnd(this.#live, KIND.state)]
    for await (const chunk of this.#view.scan({ from, to, chunkRows: STATE_ROWS })) {
      for (const row of chunk) {
        digest.add(toDigestTag(verifyRow(row[0], row[1], 'A state row')))
        totals.rows += 1
        yield row
      }
    }
    if (!digest.matches(this.head)) throw new CorruptionError("The state does not match the superblock's digest.")
  }

  /** Releases the view, and allows the log entries after the snapshot to be trimmed. */
  close(): Promise<void> {
    this.#closing ??= this.#closeView().finally(this.#onClosed)
    return this.#closing
  }

  #closeView(): Promise<void> {
    this.#viewClosed ??= this.#view.close()
    return this.#viewClosed
  }
}

/** Yields the payloads of the `archive` chunks. */
async function* archivePayloads(
  view: VolumeReader,
  archive: HistoryArchive,
  pages: readonly PageSummary[],
): AsyncGenerator<Uint8Array> {
  for (const page of pages) {
    const { bytes } = await archive.read(page, view)
    for (let at = 0; at < bytes.length; at += PAYLOAD_BYTES_MAX - 1) {
      const end = at + PAYLOAD_BYTES_MAX - 1
      yield Buffer.concat([Uint8Array.of(Number(end >= bytes.length)), bytes.subarray(at, end)])
    }
  }
}

/** Yields consecutive history segments, the last one truncated at the checkpoint. */
async function* historyRows(
  view: VolumeReader,
  live: number,
  { historyFirst: first, historyLast: last, historyHash }: SnapshotHead,
): AsyncGenerator<readonly [Key, Value]> {
  if (first > last) return
  const from = await findSegmentKey(view, live, first)
  let next: number | null = null
  for await (const chunk of view.scan({ from, to: seqKey(live, KIND.segment, last + 1), chunkRows: SEGMENT_ROWS })) {
    for (const row of chunk) {
      const head = readSegmentHead(readRow(row[0], row[1], 'A history segment'))
      if (head.first > (next ?? first)) throw new CorruptionError(`The history is missing from event ${next ?? first}.`)
      next = head.last + 1
      if (head.last > last) {
        const { segment, value } = truncateSegment(decodeSegmentRow(row[0], row[1]), last)
        if (segment.head.hash !== hexOf(historyHash))
          throw new CorruptionError(`History event ${last} does not match the superblock.`)
        yield [row[0], value]
      } else {
        yield row
      }
    }
  }
  if (next === null || next <= last) throw new CorruptionError(`The history is missing from event ${next ?? first}.`)
}

/** Serializes rows into a byte stream and splits it into chunk payloads. */
async function* toPayloads(
  rows: AsyncIterable<readonly [Key, Value]>,
  totals: { bytes: number },
): AsyncGenerator<Uint8Array> {
  const writer = new Writer(PAYLOAD_BYTES_MAX * 2)
  for await (const [key, value] of rows) {
    const before = writer.length
    writer.u16(key.length - 1)
    writer.u32(value.length)
    writer.bytes(key.subarray(1))
    writer.bytes(value)
    totals.bytes += writer.length - before
    if (writer.length < PAYLOAD_BYTES_MAX) continue
    const stream = Buffer.from(writer.view(0))
    let at = 0
    for (; stream.length - at >= PAYLOAD_BYTES_MAX; at += PAYLOAD_BYTES_MAX) {
      yield stream.subarray(at, at + PAYLOAD_BYTES_MAX)
    }
    writer.clear()
    writer.bytes(stream.subarray(at))
  }
  if (writer.length > 0) yield writer.view(0)
}
