/** What is asked of a member about quotas, each with one answer: decisions by key or over several quotas, specifications, listings. */
import {
  checkLimit,
  checkName,
  checkPrefix,
  checkQuotaKey,
  checkQuotaSpec,
  ERRORS,
  OP,
  type Op,
  type QuotaChangedFields,
  type QuotaGetFields,
  type QuotaListFields,
  type QuotaRow,
  type QuotaTopFields,
  quotaFields,
  quotaOfFields,
  TAKE,
} from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { parseCallOptions } from '../core/call-options.js'
import type { Core } from '../core/context.js'
import { type Known, WAIT_OPTIONS } from '../core/unknown-options.js'
import { checked } from '../errors.js'
import { change } from '../rpc/mutation.js'
import { type AskOptions, ask, isOk, outcomeError } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import { atMost } from '../util/loading-cache.js'
import { changeKey, decide, nameOfChange } from './key-requests.js'
import { Quota } from './quota.js'
import type {
  Admission,
  AdmitOptions,
  KeyInfo,
  QuotaInfo,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  QuotaWish,
  TopKeys,
  TopKeysOptions,
} from './types.js'

const ADMIT_OPTIONS: Known<AdmitOptions> = { ...WAIT_OPTIONS, plan: true }
const LIST_OPTIONS: Known<QuotaListOptions> = { ...WAIT_OPTIONS, prefix: true, after: true, limit: true }
const TOP_OPTIONS: Known<TopKeysOptions> = { ...WAIT_OPTIONS, limit: true }

/** Quotas that this process takes from at a time; one that has not been used for longest makes way, and gives back what it has. */
const QUOTAS_MAX = 1_000

export class ClientQuotas {
  readonly #core: Core
  readonly #open: LRUCache<string, Quota>

  constructor(core: Core) {
    this.#core = core
    this.#open = new LRUCache({ ...atMost(QUOTAS_MAX), dispose: (quota) => void quota.close() })
  }

  quota(name: string): Quota {
    const known = this.#open.get(name)
    if (known !== undefined) {
      known.reopen()
      return known
    }
    const quota = new Quota(
      this.#core,
      checked(() => checkName(name, 'name')),
    )
    this.#open.set(name, quota)
    return quota
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open.values()].map((quota) => quota.close()))
  }

  admit(quota: string, key: string | null, cost: number, options: AdmitOptions): Promise<Admission> {
    const asked = parseCallOptions(this.#core, 'admit', options, ADMIT_OPTIONS)
    return decide(this.#core, TAKE.all, [{ quota, key, cost, ...planOf(options) }], asked)
  }

  takeAll(items: readonly QuotaItem[], options: WaitOptions): Promise<Admission> {
    return decide(this.#core, TAKE.all, items, parseCallOptions(this.#core, 'takeAll', options))
  }

  async set(name: string, wish: QuotaWish, options: WaitOptions): Promise<number> {
    const asked = parseCallOptions(this.#core, 'setQuota', options)
    const wanted = checked(() => [checkName(name, 'name'), ...quotaFields(checkQuotaSpec(wish))])
    return this.#change(OP.quotaSet, wanted, asked, null)
  }

  async delete(name: string, options: WaitOptions): Promise<boolean> {
    const asked = parseCallOptions(this.#core, 'deleteQuota', options)
    const wanted = checked(() => [checkName(name, 'name')])
    return (await this.#change(OP.quotaDelete, wanted, asked, 0)) !== 0
  }

  get(name: string, options: WaitOptions): Promise<QuotaInfo | null> {
    const asked = parseCallOptions(this.#core, 'getQuota', options)
    const checkedName = checked(() => checkName(name, 'name'))
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return infoOf((fields as QuotaGetFields)[0])
      if (code === ERRORS.QUOTA_NOT_FOUND.wire) return null
      throw outcomeError(code, fields)
    }
    return ask(this.#core, { op: OP.quotaGet, body: () => [checkedName], read }, asked)
  }

  list(options: QuotaListOptions): Promise<QuotaPage> {
    const asked = parseCallOptions(this.#core, 'listQuotas', options, LIST_OPTIONS)
    const { prefix = '', after = null, limit = 100 } = options
    const query = checked(() => [
      checkPrefix(prefix, 'prefix'),
      after === null ? null : checkName(after, 'after'),
      checkLimit(limit),
    ])
    const read = (code: number, fields: readonly unknown[]): QuotaPage => {
      if (!isOk(code)) throw outcomeError(code, fields)
      const [quotas, next] = fields as QuotaListFields
      return { quotas: quotas.map(infoOf), next }
    }
    return ask(this.#core, { op: OP.quotaList, body: () => query, read }, asked)
  }

  top(name: string, options: TopKeysOptions): Promise<TopKeys> {
    const asked = parseCallOptions(this.#core, 'topKeys', options, TOP_OPTIONS)
    const { limit = 20 } = options
    const query = checked(() => [checkName(name, 'name'), checkLimit(limit)])
    const read = (code: number, fields: readonly unknown[]): TopKeys => {
      if (!isOk(code)) throw outcomeError(code, fields)
      const [keys, totalPerS] = fields as QuotaTopFields
      return { keys: keys.map(([key, ratePerS, errorPerS]) => ({ key, ratePerS, errorPerS })), totalPerS }
    }
    return ask(this.#core, { op: OP.quotaTop, body: () => query, read }, asked)
  }

  /** What is left under a key, as whoever leads has it. */
  async getKey(name: string, key: string, options: AdmitOptions): Promise<KeyInfo> {
    const asked = parseCallOptions(this.#core, 'getKey', options, ADMIT_OPTIONS)
    const items = [{ quota: name, key, ...planOf(options) }]
    const { remaining, limit, resetMs } = await decide(this.#core, TAKE.peek, items, asked)
    return { remaining, limit, resetMs }
  }

  resetKey(name: string, key: string, options: WaitOptions): Promise<KeyInfo> {
    const asked = parseCallOptions(this.#core, 'resetKey', options)
    return changeKey(this.#core, name, key, null, nameOfChange(this.#core), asked)
  }

  /** `plan`: null where it is to have none of its own any more. */
  async setKeyPlan(name: string, key: string, plan: string | null, options: WaitOptions): Promise<void> {
    const asked = parseCallOptions(this.#core, 'setKeyPlan', options)
    const wanted = checked(() => [
      checkName(name, 'name'),
      checkQuotaKey(key),
      plan === null ? null : checkName(plan, 'plan'),
    ])
    await this.#change(OP.keyPlanSet, wanted, asked, null)
  }

  /** `missing`: what it is where there is no such quota. */
  #change(op: Op, wanted: readonly unknown[], options: AskOptions, missing: number | null): Promise<number> {
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return (fields as QuotaChangedFields)[0]
      if (missing !== null && code === ERRORS.QUOTA_NOT_FOUND.wire) return missing
      throw outcomeError(code, fields)
    }
    return change(this.#core, { op, wanted, read }, options)
  }
}

const planOf = ({ plan }: AdmitOptions) => (plan === undefined ? {} : { plan })

function infoOf([name, version, available, outstanding, fields]: QuotaRow): QuotaInfo {
  return { name, version, available, outstanding, ...quotaOfFields(fields, 0).spec }
}
