/**
 * Startup verification of the history. It reads the last segment, which must match the superblock, all index blocks,
 * and the segments that are not indexed yet. Earlier corruption is only recorded, and fails the reads that reach it.
 */
import type { VolumeReader } from '../../ports/index.js'
import { CorruptionError, StorageError, tryDecode } from '../errors.js'
import { KIND, kindEnd, seqKey, seqOfKey } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import type { Superblock } from '../format/superblock.js'
import { hexOf } from './hash-chain.js'
import type { HistoryTail } from './history-tail.js'
import { decodeSegmentRow, findSegmentKey, readSegmentAt } from './read-rows.js'
import { namesIn, readBlock } from './segments.js'

const CHUNK_ROWS = 64
/** Events whose index block is lost are grouped into spans of this size. */
const SPAN_EVENTS = 8_192

/** Loads the history tail and returns warnings. Throws a CorruptionError if the end does not match the superblock. */
export async function loadHistory(
  volume: VolumeReader,
  live: number,
  superblock: Superblock,
  history: HistoryTail,
): Promise<string[]> {
  const end = superblock.history
  if (end.last < end.first) return []
  const tail = await readSegmentAt(volume, live, seqOfKey(await findSegmentKey(volume, live, end.last)))
  if (tail.head.last !== end.last || tail.head.hash !== hexOf(end.lastHash)) {
    throw new CorruptionError(`History event ${end.last} does not match the superblock.`)
  }
  const notices = await loadBlocks(volume, live, end, history)
  if (end.openFirst <= end.last) notices.push(...(await loadOpenSegments(volume, live, end, history)))
  return notices
}

async function loadBlocks(
  volume: VolumeReader,
  live: number,
  end: Superblock['history'],
  history: HistoryTail,
): Promise<string[]> {
  const notices: string[] = []
  let next: number | null = null
  const recordGap = (from: number, to: number): void => {
    if (from > to) return
    notices.push(`The index of history events ${from} to ${to} is damaged; queries by name are slower there.`)
    for (let first = from; first <= to; first += SPAN_EVENTS) {
      const last = Math.min(to, first + SPAN_EVENTS - 1)
      history.addBlock({ first, last, firstMs: 0, lastMs: 0, bytes: 0, damaged: true })
    }
  }
  const range = { from: seqKey(live, KIND.block, 0), to: kindEnd(live, KIND.block), chunkRows: CHUNK_ROWS }
  await ignoreDamage(async () => {
    for await (const chunk of volume.scan(range)) {
      for (const [key, value] of chunk) {
        const block = tryDecode(() => readBlock(readRow(key, value, 'A history index block')))
        if (block === null || block.last >= end.openFirst || (next !== null && block.first < next)) continue
        if (next !== null || block.first > end.first) recordGap(next ?? end.first, block.first - 1)
        const bytes = block.segments.reduce((sum, segment) => sum + segment.bytes, 0)
        const { first, last, firstMs, lastMs } = block
        history.addBlock({ first, last, firstMs, lastMs, bytes, damaged: false })
        next = last + 1
      }
    }
  })
  recordGap(next ?? end.first, end.openFirst - 1)
  return notices
}

async function loadOpenSegments(
  volume: VolumeReader,
  live: number,
  end: Superblock['history'],
  history: HistoryTail,
): Promise<string[]> {
  const notices: string[] = []
  let next = end.openFirst
  let hash: string | null = null
  const recordGap = (to: number): void => {
    if (next > to) return
    notices.push(`History events ${next} to ${to} are damaged.`)
    history.addOpenSegment({ first: next, last: to, bytes: 0, names: null }, 0, 0)
    hash = null
  }
  const [from, to] = [seqKey(live, KIND.segment, end.openFirst), seqKey(live, KIND.segment, end.last + 1)]
  await ignoreDamage(async () => {
    for await (const chunk of volume.scan({ from, to, chunkRows: CHUNK_ROWS })) {
      for (const [key, value] of chunk) {
        const segment = tryDecode(() => decodeSegmentRow(key, value))
        if (segment === null || segment.head.first !== seqOfKey(key)) continue
        const { head, events, bytes } = segment
        recordGap(head.first - 1)
        if (hash !== null && head.previous !== hash)
          throw new CorruptionError(`The history's hash chain is broken at event ${head.first}.`)
        history.addOpenSegment(
          { first: head.first, last: head.last, bytes, names: namesIn(events) },
          head.firstMs,
          head.lastMs,
        )
        next = head.last + 1
        hash = head.hash
      }
    }
  })
  recordGap(end.last)
  return notices
}

/** Runs a scan and ignores a DAMAGED error from the volume. The caller treats the unread rest as a gap. */
export async function ignoreDamage(scan: () => Promise<void>): Promise<void> {
  try {
    await scan()
  } catch (error) {
    if (!(error instanceof StorageError) || error.code !== 'DAMAGED') throw error
  }
}
