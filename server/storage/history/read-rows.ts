/** Reads history rows from the volume. A missing or altered row throws a CorruptionError. */
import type { VolumeReader } from '../../ports/index.js'
import { CorruptionError } from '../errors.js'
import { KIND, seqKey } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import type { BlockSummary } from './history-tail.js'
import { type Block, readBlock, readSegment, type Segment } from './segments.js'

export function decodeSegmentRow(key: Uint8Array, value: Uint8Array): Segment {
  return { ...readSegment(readRow(key, value, 'A history segment')), bytes: value.length }
}

export async function readSegmentAt(volume: VolumeReader, live: number, first: number): Promise<Segment> {
  const key = seqKey(live, KIND.segment, first)
  const value = await volume.get(key)
  if (value === undefined) throw new CorruptionError(`The history is missing from event ${first}.`)
  const segment = decodeSegmentRow(key, value)
  if (segment.head.first !== first) throw new CorruptionError(`History event ${first} is out of place.`)
  return segment
}

export async function readBlockAt(volume: VolumeReader, live: number, first: number): Promise<Block> {
  const key = seqKey(live, KIND.block, first)
  const value = await volume.get(key)
  if (value === undefined) throw new CorruptionError(`The index block for history event ${first} is missing.`)
  const block = readBlock(readRow(key, value, 'A history index block'))
  if (block.first !== first) throw new CorruptionError(`The index block for history event ${first} is out of place.`)
  return block
}

/** Yields the consecutive segments that cover events `from` through `to`. */
export async function* scanSegments(
  volume: VolumeReader,
  live: number,
  from: number,
  to: number,
  chunkRows: number,
): AsyncGenerator<Segment> {
  let next: number | null = null
  const start = await findSegmentKey(volume, live, from)
  for await (const chunk of volume.scan({ from: start, to: seqKey(live, KIND.segment, to + 1), chunkRows })) {
    for (const [key, value] of chunk) {
      const segment = decodeSegmentRow(key, value)
      const { head } = segment
      if (next === null ? head.first > from || head.last < from : head.first !== next) {
        throw new CorruptionError(`The history is missing from event ${next ?? from}.`)
      }
      next = head.last + 1
      yield segment
      if (next > to) return
    }
  }
  throw new CorruptionError(`The history is missing from event ${next ?? from}.`)
}

/** Key of the last segment that begins at or before event `seq`. */
export async function findSegmentKey(volume: VolumeReader, live: number, seq: number): Promise<Uint8Array> {
  const range = { from: seqKey(live, KIND.segment, 0), to: seqKey(live, KIND.segment, seq + 1), reverse: true }
  for await (const chunk of volume.scan({ ...range, chunkRows: 1 })) if (chunk.length > 0) return chunk[0]![0]
  throw new CorruptionError(`The history is missing from event ${seq}.`)
}

/** The keys of an index block and its segments. If the block is unreadable, every key that they could have. */
export async function keysOfBlock(volume: VolumeReader, live: number, block: BlockSummary): Promise<Uint8Array[]> {
  const keys = [seqKey(live, KIND.block, block.first)]
  const summaries = block.damaged ? null : await readBlockAt(volume, live, block.first).catch(() => null)
  if (summaries !== null) for (const { first } of summaries.segments) keys.push(seqKey(live, KIND.segment, first))
  else for (let seq = block.first; seq <= block.last; seq += 1) keys.push(seqKey(live, KIND.segment, seq))
  return keys
}
