/** Implements the client's quota methods: owns the `Quota` handles, and sends takes, changes and reads to a member. */

import { inspect } from 'node:util'
import {
  checkLimit,
  checkName,
  checkQuotaKey,
  checkQuotaSpec,
  QUOTA_OPS,
  type QuotaRow,
  quotaOfFields,
  shownSpec,
  TAKE,
  unitlessRateWarning,
} from '@leasehold/protocol'
import { LRUCache } from 'lru-cache'
import { checked, invalidArgument } from '../errors.js'
import { PAGE_OPTIONS, pageQuery, parseCallOptions, parseWaitMs, WAIT_OPTIONS } from '../rpc/call-options.js'
import { atMost } from '../rpc/loading-cache.js'
import { needingUpgrade } from '../rpc/older-member.js'
import { ignore, nullIf, sendRequest } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import { type KnownOptions, type OptionWarnings, warnOnce } from '../util/unknown-options.js'
import { billableUsageOf } from './allowance-requests.js'
import { featureOfSpec, sendIfSupported, specForMember, usageRecordFeature } from './allowance-support.js'
import { INTERNALS } from './internals.js'
import { adjustKey, keyInfoOf } from './key-adjustments.js'
import { sendTake } from './key-requests.js'
import { Quota } from './quota.js'
import type { QuotaDeps } from './quota-state.js'
import { WITH_USAGE } from './take-call.js'
import { traceTake } from './take-events.js'
import type {
  Admission,
  AdmitOptions,
  BillableKeyState,
  CheckOptions,
  DeleteQuotaOptions,
  KeyInfo,
  QuotaInfo,
  QuotaItem,
  QuotaListOptions,
  QuotaPage,
  QuotaSpecInput,
  ResetOptions,
  TopKeys,
  TopKeysOptions,
  WaitingAdmitOptions,
} from './types.js'

const ADMIT_OPTIONS: KnownOptions<AdmitOptions> = { ...WAIT_OPTIONS, plan: true }
const WAITING_ADMIT_OPTIONS: KnownOptions<WaitingAdmitOptions> = { ...ADMIT_OPTIONS, wait: true }
const CHECK_OPTIONS: KnownOptions<CheckOptions> = { ...ADMIT_OPTIONS, cost: true }
const RESET_OPTIONS: KnownOptions<ResetOptions> = { ...ADMIT_OPTIONS, only: true }
const DELETE_OPTIONS: KnownOptions<DeleteQuotaOptions> = { ...WAIT_OPTIONS, keepUsage: true }
const TOP_OPTIONS: KnownOptions<TopKeysOptions> = { ...WAIT_OPTIONS, limit: true }

/** The most `Quota` handles per client. Beyond that, the least recently used is closed and returns its tokens. */
const QUOTAS_MAX = 1_000

export class QuotaApi {
  readonly #deps: QuotaDeps
  readonly #open: LRUCache<string, Quota>

  constructor(deps: QuotaDeps) {
    this.#deps = deps
    this.#open = new LRUCache({ ...atMost(QUOTAS_MAX), dispose: (quota) => void quota.close() })
  }

  quota(name: string): Quota {
    const known = this.#open.get(name)
    if (known !== undefined) {
      known.reopen()
      return known
    }
    checked(() => checkName(name, 'name'))
    const quota = new Quota(this.#deps, name)
    this.#open.set(name, quota)
    return quota
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open.values()].map((quota) => quota.close()))
    await this.#deps.abandonedTakes.close()
  }

  connectedDuringPause(name: string): void {
    this.#open.peek(name)?.[INTERNALS].connectedDuringPause()
  }

  /** Handles a `paused` push. */
  paused(name: string, pausedMs: number): void {
    this.#open.peek(name)?.[INTERNALS].paused(pausedMs)
  }

  /** Call it when a key has gained tokens, so that its takes are not rejected on an earlier reply. */
  wake(name: string, key: string): void {
    this.#open.peek(name)?.[INTERNALS].keys.wake(key)
  }

  connectionLost(): void {
    for (const quota of this.#open.values()) quota[INTERNALS].connectionLost()
  }

  admit(quota: string, key: string | null, cost: number, options: WaitingAdmitOptions): Promise<Admission> {
    const { stats } = this.#deps
    if (!stats.takes.hasSubscribers) return this.#admit(quota, key, cost, options)
    const take = { method: 'admit', quota, key: key ?? undefined, tokens: cost } as const
    return traceTake(stats, take, () => this.#admit(quota, key, cost, options))
  }

  #admit(quota: string, key: string | null, cost: number, options: WaitingAdmitOptions): Promise<Admission> {
    const callOptions = parseCallOptions(this.#deps, 'admit', options, WAITING_ADMIT_OPTIONS)
    const { plan, wait } = options
    if (wait === undefined) return sendTake(this.#deps, TAKE.all, [{ quota, key, cost, plan }], callOptions)
    if (key === null) throw invalidArgument(`wait needs a key; to wait for quota ${quota} without one, use take()`)
    const timeoutMs = parseWaitMs(wait, 'wait')
    return this.quota(quota)[INTERNALS].keys.take(
      key,
      { tokens: cost, upTo: false, plan },
      { ...callOptions, timeoutMs },
    )
  }

  check(quota: string, key: string | null, options: CheckOptions): Promise<Admission> {
    const callOptions = parseCallOptions(this.#deps, 'check', options, CHECK_OPTIONS)
    const items = [{ quota, key, cost: options.cost, plan: options.plan }]
    return needingUpgrade(this.#deps, 'check()', sendTake(this.#deps, TAKE.check, items, callOptions))
  }

  takeAll(items: readonly QuotaItem[], options: WaitOptions): Promise<Admission> {
    const { stats } = this.#deps
    const run = () => sendTake(this.#deps, TAKE.all, items, parseCallOptions(this.#deps, 'takeAll', options))
    if (!stats.takes.hasSubscribers || !Array.isArray(items)) return run()
    return traceTake(stats, { method: 'takeAll', quota: items.map((item) => item?.quota).join() }, run)
  }

  async set(name: string, spec: QuotaSpecInput, options: WaitOptions): Promise<number> {
    const callOptions = parseCallOptions(this.#deps, 'setQuota', options)
    const args = checked(() => ({ name: checkName(name, 'name'), spec: checkQuotaSpec(spec) }))
    warnAboutUnits(this.#deps, name, spec)
    const deps = this.#deps
    return sendIfSupported(deps, callOptions, featureOfSpec(args.spec), {
      operation: QUOTA_OPS.quotaSet,
      get args() {
        return { name, spec: specForMember(deps, args.spec) }
      },
      ok: ({ version }) => version,
    })
  }

  async delete(name: string, options: DeleteQuotaOptions): Promise<boolean> {
    rejectBareOption('deleteQuota', 'keepUsage', options)
    const callOptions = parseCallOptions(this.#deps, 'deleteQuota', options, DELETE_OPTIONS)
    const { keepUsage = false } = options
    if (typeof keepUsage !== 'boolean')
      throw invalidArgument(`keepUsage must be true or false, not ${inspect(keepUsage)}`)
    const feature = keepUsage ? usageRecordFeature('deleteQuota() with keepUsage') : null
    const deleted = await sendIfSupported(this.#deps, callOptions, feature, {
      operation: QUOTA_OPS.quotaDelete,
      args: { name: checked(() => checkName(name, 'name')), ...(keepUsage && { keepUsage }) },
      ok: ({ version }) => version !== 0,
      error: nullIf('QUOTA_NOT_FOUND'),
    })
    return deleted === true
  }

  get(name: string, options: WaitOptions): Promise<QuotaInfo | null> {
    return sendRequest(this.#deps, parseCallOptions(this.#deps, 'getQuota', options), {
      operation: QUOTA_OPS.quotaGet,
      args: { name: checked(() => checkName(name, 'name')) },
      ok: ({ quota }) => infoOf(quota),
      error: nullIf('QUOTA_NOT_FOUND'),
    })
  }

  list(options: QuotaListOptions): Promise<QuotaPage> {
    return sendRequest(this.#deps, parseCallOptions(this.#deps, 'listQuotas', options, PAGE_OPTIONS), {
      operation: QUOTA_OPS.quotaList,
      args: pageQuery(options),
      ok: ({ quotas, next }) => ({ quotas: quotas.map(infoOf), next }),
    })
  }

  top(name: string, options: TopKeysOptions): Promise<TopKeys> {
    const callOptions = parseCallOptions(this.#deps, 'topKeys', options, TOP_OPTIONS)
    const { limit = 20 } = options
    const args = checked(() => ({ name: checkName(name, 'name'), limit: checkLimit(limit) }))
    return sendRequest(this.#deps, callOptions, { operation: QUOTA_OPS.quotaTop, args, ok: (top) => top })
  }

  async getKey(name: string, key: string, options: AdmitOptions): Promise<BillableKeyState> {
    const callOptions = parseCallOptions(this.#deps, 'getKey', options, ADMIT_OPTIONS)
    const items = [{ quota: name, key, plan: options.plan }]
    const admission = await sendTake(this.#deps, TAKE.peek, items, callOptions, WITH_USAGE)
    const { usage } = admission
    const blockedMs = admission.admitted ? 0 : (admission.blockedMs ?? 0)
    return { ...keyInfoOf(admission), blockedMs, ...(usage && { usage: usage.map(billableUsageOf) }) }
  }

  resetKey(name: string, key: string, options: ResetOptions): Promise<KeyInfo> {
    rejectBareOption('resetKey', 'only', options)
    const callOptions = parseCallOptions(this.#deps, 'resetKey', options, RESET_OPTIONS)
    const { plan, only } = options
    const reset = adjustKey(this.#deps, { quota: name, key, tokens: null, plan, only }, callOptions)
    return reset.then((info) => {
      this.wake(name, key)
      return info
    })
  }

  async setKeyPlan(name: string, key: string, plan: string | null, options: WaitOptions): Promise<void> {
    const callOptions = parseCallOptions(this.#deps, 'setKeyPlan', options)
    const args = checked(() => ({
      name: checkName(name, 'name'),
      key: checkQuotaKey(key),
      plan: plan === null ? null : checkName(plan, 'plan'),
    }))
    await sendRequest(this.#deps, callOptions, { operation: QUOTA_OPS.keyPlanSet, args, ok: ignore })
    this.wake(name, key)
  }
}

/** An option's value in place of the options would be ignored, and the call would then clear more than was meant. */
function rejectBareOption(method: string, option: string, options: unknown): void {
  if (typeof options !== 'string' && options !== true) return
  throw invalidArgument(`the options of ${method} must be an object, such as { ${option}: ${inspect(options)} }`)
}

function infoOf({ spec, pausedMs = 0, ...row }: QuotaRow): QuotaInfo {
  return { ...row, pausedMs, ...shownSpec(quotaOfFields(spec, 0).spec) }
}

/** Warns about each rate such as `'5/900'`. The spec must be valid. */
function warnAboutUnits(warnings: OptionWarnings, name: string, spec: QuotaSpecInput): void {
  for (const rate of [spec, ...Object.values(spec.plans ?? {})].flatMap(({ bandwidths }) => bandwidths ?? [])) {
    const warning = typeof rate === 'string' ? unitlessRateWarning(rate) : null
    if (warning !== null) warnOnce(warnings, `setQuota ${rate}`, `in the quota ${name}, the rate ${warning}`)
  }
}
