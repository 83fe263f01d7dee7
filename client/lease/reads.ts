/**
 * Reads of single leases, with a cache for those who say that an older answer will do. Nothing depends on the cache: it
 * is bounded, a name is asked for once at a time, and "there is none" is kept for a second at most.
 */
import {
  checkLimit,
  checkName,
  checkPrefix,
  durationMs,
  ERRORS,
  type GetFields,
  type LeaseView,
  LIMITS,
  type ListFields,
  OP,
} from '@leasehold/protocol'
import { parseCallOptions } from '../core/call-options.js'
import type { Core } from '../core/context.js'
import { type Known, WAIT_OPTIONS } from '../core/unknown-options.js'
import { aborted, checked, LeaseholdError } from '../errors.js'
import { type AskOptions, ask, isOk, outcomeError } from '../rpc/request.js'
import type { Mark } from '../time/validity.js'
import type { GetOptions, LeaseInfo, LeasePage, ListOptions } from '../types.js'
import { LoadingCache } from '../util/loading-cache.js'

const GET_OPTIONS: Known<GetOptions> = { ...WAIT_OPTIONS, maxAge: true, maxStale: true }
const LIST_OPTIONS: Known<ListOptions> = { ...WAIT_OPTIONS, prefix: true, after: true, limit: true }

const ENTRIES_MAX = 1_000
const ABSENT_MS_MAX = 1_000
/** Of the age that is allowed: from then on an answer is asked for beside the use of the last one, so that nobody has to wait for it. */
const SOFT_SHARE = 3 / 4
/** An age beyond all that is asked for. */
const AGE_MS_MAX = 2 ** 40

interface Entry {
  readonly lease: LeaseInfo | null
  /** Before the request that brought it was sent. */
  readonly mark: Mark
}

export function leaseInfo(view: LeaseView): LeaseInfo {
  const [name, holder, token, ttlMs, remainingMs, state, waiters, meta] = view
  return { name, holder, token, ttlMs, remainingMs, state, waiters, meta }
}

export class Reads {
  readonly #core: Core
  readonly #shelf: LoadingCache<Entry>

  constructor(core: Core) {
    this.#core = core
    const ask = (name: string, options: AskOptions) => this.#ask(name, options)
    this.#shelf = new LoadingCache({ core: () => core, max: ENTRIES_MAX, counts: core.journal.leases, ask })
  }

  /** Leases that are remembered. */
  get size(): number {
    return this.#shelf.size
  }

  /** The lease, or null where nobody has the name. */
  async get(name: string, options: GetOptions): Promise<LeaseInfo | null> {
    const asked = parseCallOptions(this.#core, 'get', options, GET_OPTIONS)
    const { maxAgeMs, maxStaleMs } = checked(() => ({
      name: checkName(name, 'name'),
      maxAgeMs: durationMs(options.maxAge ?? 0, 'maxAge'),
      maxStaleMs: durationMs(options.maxStale ?? 0, 'maxStale'),
    }))
    if (options.signal?.aborted) throw aborted(options.signal, 'no')
    const caches = this.#core.cache && maxAgeMs + maxStaleMs > 0
    const kept = caches ? this.#shelf.get(name) : undefined
    const ageMs = kept === undefined ? Number.POSITIVE_INFINITY : this.#ageMs(kept)
    if (kept !== undefined && ageMs <= maxAgeMs) {
      this.#shelf.hit()
      if (kept.lease !== null && ageMs > SOFT_SHARE * maxAgeMs) this.#shelf.refresh(name)
      return this.#aged(kept)
    }
    try {
      return this.#aged(await (caches && maxAgeMs > 0 ? this.#shelf.fetch(name, asked) : this.#ask(name, asked)))
    } catch (error) {
      const away = error instanceof LeaseholdError && error.retryable
      if (away && kept !== undefined && this.#ageMs(kept) <= maxAgeMs + maxStaleMs) return this.#aged(kept)
      throw error
    }
  }

  async #ask(name: string, options: AskOptions): Promise<Entry> {
    const mark = this.#core.timeline.mark()
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return leaseInfo((fields as GetFields)[0])
      if (code === ERRORS.LEASE_NOT_FOUND.wire) return null
      throw outcomeError(code, fields)
    }
    const lease = await ask<LeaseInfo | null>(this.#core, { op: OP.get, body: () => [name], read }, options)
    const entry = { lease, mark }
    if (this.#core.cache) this.#shelf.set(name, entry)
    return entry
  }

  #ageMs(entry: Entry): number {
    const ageMs = AGE_MS_MAX - this.#core.timeline.leftMs(entry.mark, AGE_MS_MAX)
    return entry.lease === null && ageMs > ABSENT_MS_MAX ? Number.POSITIVE_INFINITY : ageMs
  }

  #aged({ lease, mark }: Entry): LeaseInfo | null {
    if (lease === null) return null
    return { ...lease, remainingMs: Math.max(0, Math.floor(this.#core.timeline.leftMs(mark, lease.remainingMs))) }
  }
}

/** One page of leases by name. */
export async function list(core: Core, options: ListOptions): Promise<LeasePage> {
  const asked = parseCallOptions(core, 'list', options, LIST_OPTIONS)
  const body = checked(() => {
    const after = options.after === undefined ? null : checkName(options.after, 'after')
    return [checkPrefix(options.prefix ?? '', 'prefix'), after, checkLimit(options.limit ?? LIMITS.pageDefault)]
  })
  return ask<LeasePage>(
    core,
    {
      op: OP.list,
      body: () => body,
      read: (code, fields) => {
        if (!isOk(code)) throw outcomeError(code, fields)
        const [leases, next] = fields as ListFields
        return { leases: leases.map(leaseInfo), next }
      },
    },
    asked,
  )
}
