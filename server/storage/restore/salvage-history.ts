/**
 * Salvages a damaged history. It keeps the unbroken run of events that ends at the state's last event. Replaying the
 * salvaged log reproduces later events. Events before a gap remain only in the damaged copy.
 */
import type { Volume } from '../../ports/index.js'
import { tryDecode } from '../errors.js'
import { ARCHIVE_PREFIX, FIRST_LIVE, KIND, seqKey, seqOfKey } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import type { Superblock } from '../format/superblock.js'
import { decodePage, pageRows } from '../history/archive-rows.js'
import { NO_HASH } from '../history/hash-chain.js'
import { encodeBlock, OpenBlock, truncateSegment } from '../history/segments.js'
import { BulkLoader } from '../snapshot/bulk-loader.js'
import type { Salvage } from './salvage.js'

export interface HistoryPlan {
  /** First event of the first kept segment. Events `first` through `last` are kept, and none if `first > last`. */
  readonly from: number
  readonly first: number
  readonly last: number
  /** Maximums over all events that verify, whether kept or not. */
  readonly tokenMax: number
  readonly term: number
  readonly lastMs: number
}

/** Scans all segments to choose what to keep, and records the losses. */
export async function planHistory(salvage: Salvage, last: number): Promise<HistoryPlan> {
  const { losses, superblock } = salvage
  const wanted = superblock?.history.first ?? 1
  let run = { from: wanted, next: wanted, hash: '' }
  const seen = { tokenMax: 0, term: 0, lastMs: 0 }
  const gaps: [number, number][] = []
  for await (const { segment } of salvage.segments()) {
    const { head, events } = segment
    for (const { token, term, clusterMs } of events) {
      seen.tokenMax = Math.max(seen.tokenMax, token)
      seen.term = Math.max(seen.term, term)
      seen.lastMs = Math.max(seen.lastMs, clusterMs)
    }
    if (head.last < wanted || head.first > last) continue
    const begins = run.hash === '' && head.first <= wanted
    if (begins || (head.first === run.next && head.previous === run.hash)) {
      run = { from: begins ? head.first : run.from, next: head.last + 1, hash: head.hash }
      continue
    }
    gaps.push([run.next, head.first - 1])
    run = { from: head.first, next: head.last + 1, hash: head.hash }
  }
  const reaches = run.hash !== '' && run.next > last
  for (const [from, to] of gaps) if (from <= to) losses.add(`History events ${from} to ${to} are lost.`)
  const first = reaches ? Math.max(run.from, wanted) : last + 1
  if (!reaches && wanted <= last) losses.add(`The end of the history, up to event ${last}, is lost.`)
  if (first > wanted) losses.add(`The history now starts at event ${first}; earlier ones are only in the damaged copy.`)
  return { from: reaches ? run.from : last + 1, first, last, ...seen }
}

/**
 * Copies the archive's pages that verify. Later events would get the numbers of those that the state does not include.
 */
async function copyArchive(salvage: Salvage, loader: BulkLoader, { last }: HistoryPlan): Promise<void> {
  for await (const [key, value] of salvage.rows(KIND.segment, ARCHIVE_PREFIX)) {
    const page = tryDecode(() => decodePage(readRow(key, value, 'A page of the history archive')))
    if (page === null || page.head.last > last)
      salvage.losses.add(`A page of the history archive, from event ${seqOfKey(key)}, is lost.`)
    else for (const row of pageRows(page)) await loader.put(...row)
  }
}

export async function copyHistory(
  salvage: Salvage,
  volume: Volume,
  plan: HistoryPlan,
  superblock: Superblock,
): Promise<void> {
  const loader = new BulkLoader(volume)
  const open = new OpenBlock()
  let hash = NO_HASH
  for await (const row of salvage.segments()) {
    const { head } = row.segment
    if (head.first < plan.from || head.first > plan.last) continue
    const { segment, value } = head.last > plan.last ? truncateSegment(row.segment, plan.last) : row
    await loader.put(seqKey(FIRST_LIVE, KIND.segment, head.first), value)
    open.addSegment(segment)
    hash = Buffer.from(segment.head.hash, 'hex')
    if (!open.full) continue
    const block = encodeBlock(FIRST_LIVE, open.close())
    await loader.put(block.key, block.value)
  }
  await copyArchive(salvage, loader, plan)
  await loader.end()
  const { first, last } = plan
  Object.assign(superblock.history, { first, last, lastHash: hash, openFirst: open.first ?? last + 1 })
}
