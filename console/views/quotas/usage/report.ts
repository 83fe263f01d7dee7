/** Reads the usage report: one page for the list, or all pages for a download, which is complete or else throws. */
import {
  BYTE_ORDER_MARK,
  LIMITS,
  PERIODS,
  type Period,
  usageCsvHeader,
  usageCsvLines,
  zonedTimeFormatter,
} from '@leasehold/protocol'
import { ApiError, type Params } from '../../../api/request.js'
import { EVER, type UsagePage, type UsageRow, type Zone } from './model.js'

/** Fetches the page of a listing that these further parameters select. */
export type ReadUsage = (params: Params) => Promise<UsagePage>

/** A member reads a bounded number of keys for a page, so a page can be empty although more follow. */
const EMPTY_PAGES_MAX = 5
const ATTEMPTS_MAX = 5
const BACKOFF_MS = 300

async function readChecked(read: ReadUsage, params: Params): Promise<UsagePage> {
  const page: UsagePage | null = await read(params)
  if (page?.next === undefined || !Array.isArray(page.usage))
    throw new ApiError('INTERNAL', 0, 'the response is not a page of usage; check any proxy', false)
  return page
}

/** Skips a few empty pages, but never scans all keys. */
export async function readPage(read: ReadUsage, params: Params): Promise<UsagePage> {
  let page = await readChecked(read, params)
  for (let empty = 1; page.usage.length === 0 && page.next !== null && empty < EMPTY_PAGES_MAX; empty++)
    page = await readChecked(read, { ...params, after: page.next })
  return page
}

export interface EndedWindows {
  readonly rows: readonly UsageRow[]
  /** The periods whose earlier windows were dropped. */
  readonly dropped: readonly { readonly per: Period; readonly completeSince: string }[]
}

/** The ended windows of one key. Short periods are dropped sooner, so after a drop each is read from its own date. */
export async function readEnded(read: ReadUsage): Promise<EndedWindows> {
  const readSince = async (endedSince: string, per?: Period): Promise<EndedWindows> => {
    const dropped = per && endedSince !== EVER ? [{ per, completeSince: endedSince }] : []
    try {
      return { rows: (await readChecked(read, { endedSince, per })).usage, dropped }
    } catch (error) {
      const { completeSince, missing } = error as ApiError
      // The quota does not count this period.
      if (missing === 'allowance') return { rows: [], dropped }
      if (completeSince === undefined || completeSince === endedSince) throw error
      if (per !== undefined) return readSince(completeSince, per)
      const parts = await Promise.all(PERIODS.toReversed().map((one) => readSince(EVER, one)))
      return { rows: parts.flatMap(({ rows }) => rows), dropped: parts.flatMap(({ dropped }) => dropped) }
    }
  }
  return readSince(EVER)
}

export interface CsvOptions {
  readonly zone: Zone
  readonly onProgress: (rows: number) => void
  /** Waits before a retry. It rejects to cancel the download. */
  readonly sleep: (ms: number) => Promise<void>
}

/** The parts of the file that `leasehold quota usage --details --csv` prints. */
export async function readCsv(read: ReadUsage, { zone, onProgress, sleep }: CsvOptions): Promise<string[]> {
  const readWithRetries = async (after: string | null): Promise<UsagePage> => {
    for (let attempt = 1; ; attempt++) {
      try {
        return await readChecked(read, { after, limit: LIMITS.pageMax })
      } catch (error) {
        if (!(error as ApiError).isTemporary || attempt === ATTEMPTS_MAX) throw error
        await sleep(BACKOFF_MS * attempt)
      }
    }
  }
  const formatTime = zonedTimeFormatter(zone.offsetAt)
  const parts = [`${BYTE_ORDER_MARK}${usageCsvHeader(true)}\r\n`]
  let rows = 0
  let after: string | null = null
  do {
    const page: UsagePage = await readWithRetries(after)
    const lines = page.usage.flatMap((row) => usageCsvLines(row, true, formatTime))
    parts.push(lines.map((line) => `${line}\r\n`).join(''))
    rows += page.usage.length
    onProgress(rows)
    after = page.next
  } while (after !== null)
  return parts
}
