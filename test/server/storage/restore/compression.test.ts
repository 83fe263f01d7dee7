/**
 * A compressed backup holds exactly the bytes of the uncompressed one, and is small enough for the chart's defaults.
 */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { brotliCompressSync } from 'node:zlib'
import { clusterMs, logIndex } from '@leasehold/protocol'
import { BackupVerifier, backupBytes, MemoryDisk } from '@leasehold/server/storage'
import { backupChunks, compressBackup } from '#server/storage/restore/backup.js'
import { maskHashes } from '#server/storage/restore/mask-hashes.js'
import t from '#tap'
import { scaled } from '../../../support/effort.js'
import { ReleasedData } from '../../../system/released/released-data.js'
import { Peer, sourcePeer } from '../support/copies.js'
import { entryOf, eventOf } from '../support/fixtures.js'

const inPieces = (bytes: Buffer, size = bytes.length || 1): Readable =>
  Readable.from(
    Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) => bytes.subarray(at * size, (at + 1) * size)),
  )
const compress = (plain: Buffer): Promise<Buffer> => buffer(compressBackup(inPieces(plain)))
const expand = (bytes: Buffer, size?: number): Promise<Buffer> =>
  buffer(new BackupVerifier().pass(inPieces(bytes, size)))
const backupOf = async ({ store }: Peer): Promise<Buffer> => buffer(backupBytes(await store.snapshot()))
const sha256 = (data: string | Buffer): string => createHash('sha256').update(data).digest('hex')

/** A history in which every lock has a new random name and holder, each as long as a UUID. */
async function historyOf(events: number, perSegment: number): Promise<Buffer> {
  const peer = await Peer.create(new MemoryDisk(), 'n1')
  await peer.vote(1, 'n1')
  peer.store.stageEntries([entryOf(1, { term: 1 })])
  for (let seq = 1; seq <= events; seq++) {
    const random = sha256(`${seq >> 1}`)
    peer.store.stageEvents([{ ...eventOf(seq, `orders/${random.slice(0, 32)}`), holder: random.slice(32) }])
    if (seq % perSegment === 0) await peer.flush()
  }
  peer.store.stageCheckpoint(logIndex(1), clusterMs(events * 10))
  await peer.flush()
  return backupOf(peer)
}

for (const perSegment of [1, 20, 2_000])
  t.test(`49 backups of 1 GiB of history fit in 20 GiB, at ${perSegment} events per write`, async (t) => {
    const plain = await historyOf(2_000, perSegment)
    const compressed = await compress(plain)
    // A file system keeps up to 7% for itself.
    t.ok(49 * (compressed.length / plain.length) < 20 * 0.93, `${plain.length} to ${compressed.length} bytes`)
    t.ok((await expand(compressed, 1_000)).equals(plain))
  })

for (const format of [2, 3, 4] as const)
  t.test(`a released backup of format ${format} is read the same, compressed or not`, async (t) => {
    const plain = readFileSync(new ReleasedData(format).backup)
    for (const bytes of [plain, await compress(plain)]) t.ok((await expand(bytes, 777)).equals(plain))
  })

t.test('masking is part of the file format, and does not depend on where chunks end', async (t) => {
  const chunks: Uint8Array[] = await Readable.from(
    backupChunks(inPieces(readFileSync(new ReleasedData(3).backup))),
  ).toArray()
  const [header, rows] = [chunks[1]!.subarray(0, 11), Buffer.concat(chunks.slice(1, -1).map((one) => one.subarray(11)))]
  const mask = async (bytes: Buffer, size: number): Promise<Buffer> => {
    const masked = maskHashes(inPieces(bytes, size).map((piece) => Buffer.concat([header, piece])))
    return buffer(Readable.from(masked).map((chunk) => chunk.subarray(11)))
  }
  const masked = await mask(rows, rows.length)
  t.notOk(masked.equals(rows))
  t.equal(sha256(masked), '993da516f65b5c8841d3638f4fd2de978a4dfdb6efce621e9ceac7cd1ad7d15d')
  for (const size of [41, 4_099]) t.ok((await mask(masked, size)).equals(rows), `chunks of ${size} bytes`)
})

t.test('a damaged compressed backup is rejected, unless it still has the same content', async (t) => {
  const plain = await backupOf(await sourcePeer(new MemoryDisk()))
  const whole = await compress(plain)
  t.ok((await expand(whole, 1)).equals(plain), 'byte by byte')
  const outcomeOf = (bytes: Buffer): Promise<string> =>
    expand(bytes).then(
      (read) => (read.equals(plain) ? 'same' : 'altered'),
      (error) => error.code,
    )
  const [cut, flipped] = [new Set<string>(), new Set<string>(['same'])]
  for (let at = 0; at < whole.length; at += scaled(7, 71)) {
    cut.add(await outcomeOf(whole.subarray(0, at)))
    flipped.add(await outcomeOf(Buffer.from(whole.with(at, whole[at]! ^ 4))))
  }
  t.strictSame([...cut], ['BAD_COPY'])
  t.strictSame([...flipped], ['same', 'BAD_COPY'])
  t.equal(await outcomeOf(Buffer.concat([whole, Buffer.alloc(1)])), 'BAD_COPY', 'trailing bytes')
  const huge = brotliCompressSync(Buffer.alloc(300_000))
  const frame = Buffer.concat([whole.subarray(0, 8), Buffer.from([0, 0, 0, huge.length]), huge])
  await t.rejects(expand(frame), /damaged at byte 8/, 'a frame that expands beyond the largest chunk')
})
