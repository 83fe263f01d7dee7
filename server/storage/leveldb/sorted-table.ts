/**
 * Verifies one LevelDB table (doc/table_format.md) against the checksums that LevelDB writes but does not check here.
 * The blocks must be contiguous from the first byte to the footer, so that every byte is covered.
 */
import { checksumMatches, LevelBytes, u32 } from './bytes.js'
import { unpackSnappy } from './snappy.js'

const FOOTER_BYTES = 48
const MAGIC_BYTES = 8
const MAGIC = Buffer.from('57fb808b247547db', 'hex')
/** Each block is followed by its compression type and its checksum. */
const TRAILER_BYTES = 5
const PLAIN = 0
const SNAPPY = 1
/** Limit on a decompressed index. Tables are 2 MiB, rarely tens of MiB, and an index is about 1% of its table. */
const INDEX_BYTES_MAX = 268_435_456

interface BlockHandle {
  readonly from: number
  readonly to: number
}

/** Describes the corruption in the table `bytes[0, length)`, or returns null if it is intact. */
export function findTableDamage(bytes: Uint8Array, length: number): string | null {
  try {
    return checkTable(bytes, length)
  } catch (error) {
    if (error instanceof RangeError) return `its index cannot be read: ${error.message}`
    throw error
  }
}

function checkTable(bytes: Uint8Array, length: number): string | null {
  const footer = length - FOOTER_BYTES
  if (footer < 0) return 'it is too short'
  const magic = length - MAGIC_BYTES
  if (MAGIC.compare(bytes, magic, length) !== 0) return 'its magic number is wrong'
  const handles = new LevelBytes(bytes, footer, magic)
  const [meta, index] = [readHandle(handles), readHandle(handles)]
  for (let at = handles.at; at < magic; at += 1) if (bytes[at] !== 0) return 'its footer padding is not zero'
  // Verify the two index blocks before trusting the handles in them.
  for (const handle of [meta, index]) if (!isIntact(bytes, handle, footer)) return checksumFailure(handle)
  const others = [...listHandles(bytes, index), ...listHandles(bytes, meta)]
  let next = 0
  for (const handle of others) {
    if (handle.from !== next) return `its blocks are not contiguous at offset ${next}`
    if (!isIntact(bytes, handle, footer)) return checksumFailure(handle)
    next = handle.to + TRAILER_BYTES
  }
  const contiguous = meta.from === next && index.from === meta.to + TRAILER_BYTES && index.to + TRAILER_BYTES === footer
  return contiguous ? null : `its blocks are not contiguous at offset ${next}`
}

function checksumFailure({ from }: BlockHandle): string {
  return `the block at offset ${from} fails its checksum`
}

function readHandle(bytes: LevelBytes): BlockHandle {
  const from = bytes.varint()
  return { from, to: from + bytes.varint() }
}

function isIntact(bytes: Uint8Array, { from, to }: BlockHandle, end: number): boolean {
  return to + TRAILER_BYTES <= end && checksumMatches(bytes, from, to + 1, to + 1)
}

/** Yields the handles listed in an index block that has passed its checksum. */
function* listHandles(bytes: Uint8Array, { from, to }: BlockHandle): Generator<BlockHandle> {
  const compression = bytes[to]
  if (compression !== PLAIN && compression !== SNAPPY) throw new RangeError(`unknown compression type ${compression}`)
  const stored = bytes.subarray(from, to)
  const block = compression === SNAPPY ? unpackSnappy(stored, INDEX_BYTES_MAX) : stored
  if (block.length < 4) throw new RangeError('truncated block')
  const restarts = u32(block, block.length - 4)
  const rows = new LevelBytes(block, 0, block.length - 4 - 4 * restarts)
  while (!rows.done) {
    // Entry layout: shared key length, unshared key length, value length, key suffix, value.
    rows.varint()
    const [keyBytes, valueBytes] = [rows.varint(), rows.varint()]
    rows.skip(keyBytes)
    const value = rows.at
    yield readHandle(rows)
    if (rows.at !== value + valueBytes) throw new RangeError('an index value is not a block handle')
  }
}
