/**
 * The history archive: older events that are stored outside the live prefix, so that installing a snapshot keeps them.
 * Unlike the live history, it can have gaps, and grows in any order.
 *
 * Invariants: pages do not overlap. A page is listed only after it is durable, and is unlisted before it is deleted. A
 * page that fails verification is unlisted too, which turns it into a gap that another member can fill.
 */
import type { Volume, VolumeReader } from '../../ports/index.js'
import { CorruptionError, StorageError, tryDecode } from '../errors.js'
import { ARCHIVE_PREFIX, KIND, kindEnd } from '../format/key-layout.js'
import { readRow } from '../format/rows.js'
import {
  type ArchivePage,
  decodeIndexRow,
  decodePage,
  encodePage,
  indexKey,
  type PageSummary,
  pageKey,
  pageRows,
} from './archive-rows.js'
import { joinRanges, type SeqRange, subtractRanges } from './ranges.js'
import { ignoreDamage } from './verify-on-open.js'

const CHUNK_ROWS = 64

/** Lists the stored pages. A page whose index is damaged is left out. */
export async function loadArchive(volume: VolumeReader): Promise<PageSummary[]> {
  const pages: PageSummary[] = []
  const range = { from: indexKey(0), to: kindEnd(ARCHIVE_PREFIX, KIND.block), chunkRows: CHUNK_ROWS }
  await ignoreDamage(async () => {
    for await (const chunk of volume.scan(range)) {
      for (const [key, value] of chunk) {
        const page = tryDecode(() => decodeIndexRow(key, value).summary)
        if (page === null) continue
        // An overlap means that the earlier page was found damaged, and that part of it was fetched again.
        if (page.first <= (pages.at(-1)?.last ?? 0)) pages.pop()
        pages.push(page)
      }
    }
  })
  return pages
}

export class HistoryArchive {
  readonly #volume: Volume
  readonly #fatal: (error: Error) => void
  /** Tail of the promise chain that serializes writes. */
  #writes: Promise<unknown> = Promise.resolve()
  #closed = false
  #floor = 1
  #pageBytes = 0
  /** In order. The array is replaced, never changed. */
  pages: readonly PageSummary[] = []
  /** The events that have not been trimmed. */
  ranges: readonly SeqRange[] = []

  constructor(volume: Volume, pages: readonly PageSummary[], fatal: (error: Error) => void) {
    this.#volume = volume
    this.#fatal = fatal
    this.#list(pages)
  }

  get bytes(): number {
    const [oldest] = this.pages
    if (oldest === undefined) return 0
    return Math.round(this.#pageBytes - (oldest.bytes * Math.max(0, this.#floor - oldest.first)) / oldest.count)
  }

  /** Durably adds those events of a verified page that are neither stored nor trimmed. A disk failure is fatal. */
  add(page: ArchivePage): Promise<void> {
    return this.#write(async () => {
      const { head, events } = page
      for (const { first, last } of subtractRanges([head], [{ first: 0, last: this.#floor - 1 }, ...this.ranges])) {
        const part = events.slice(first - head.first, last + 1 - head.first)
        await this.#put(part.length === events.length ? page : encodePage(part, 'oldest'))
      }
    })
  }

  /** Hides the events below `floor`, and deletes their pages in the background. */
  trim(floor: number): void {
    if (floor <= this.#floor) return
    this.#floor = floor
    const trimmed = this.pages.filter(({ last }) => last < floor)
    this.#list(this.pages)
    if (trimmed.length === 0) return
    const deletion = this.#write(() => {
      const batch = this.#volume.batch()
      for (const { first } of trimmed) for (const key of [pageKey(first), indexKey(first)]) batch.del(key)
      return batch.commit()
    })
    deletion.catch(() => {})
  }

  /** Throws a CorruptionError, or a StorageError of the volume. */
  async read(page: PageSummary, from: VolumeReader = this.#volume): Promise<ArchivePage> {
    try {
      const key = pageKey(page.first)
      const value = await from.get(key)
      const found = value && decodePage(readRow(key, value, 'A page of the history archive'))
      if (found?.head.hash !== page.hash) throw new CorruptionError(`The history is missing from event ${page.first}.`)
      return found
    } catch (error) {
      if (error instanceof CorruptionError || (error instanceof StorageError && error.code === 'DAMAGED'))
        this.#list(this.pages.filter((other) => other !== page))
      throw error
    }
  }

  /** False only if the page's index shows that no event in it has a name with this hash. */
  async mayHaveName({ first }: PageSummary, hash: number): Promise<boolean> {
    const value = await this.#volume.get(indexKey(first))
    return (value && tryDecode(() => decodeIndexRow(indexKey(first), value).hasName(hash))) ?? true
  }

  /** Waits for the write in flight. */
  async close(): Promise<void> {
    this.#closed = true
    await this.#writes
  }

  async #put(page: ArchivePage): Promise<void> {
    const { first, last } = page.head
    const batch = this.#volume.batch()
    // Rows in this range belong to pages that were found damaged.
    for (const keyOf of [pageKey, indexKey])
      await ignoreDamage(async () => {
        for await (const chunk of this.#volume.scan({ from: keyOf(first + 1), to: keyOf(last + 1), chunkRows: 1 }))
          for (const [key] of chunk) batch.del(key)
      })
    for (const [key, value] of pageRows(page)) batch.put(key, value)
    await batch.commit()
    const at = this.pages.findLastIndex((other) => other.first < first) + 1
    this.#list(this.pages.toSpliced(at, 0, { ...page.head, bytes: page.bytes.length }))
  }

  #write(work: () => Promise<void>): Promise<void> {
    const written = this.#writes.then(() => (this.#closed ? undefined : work()))
    this.#writes = written.catch((error: Error) => {
      this.#closed = true
      this.#fatal(error)
    })
    return written
  }

  #list(pages: readonly PageSummary[]): void {
    this.pages = pages.filter(({ last }) => last >= this.#floor)
    this.ranges = subtractRanges(joinRanges(this.pages), [{ first: 0, last: this.#floor - 1 }])
    this.#pageBytes = this.pages.reduce((sum, { bytes }) => sum + bytes, 0)
  }
}
