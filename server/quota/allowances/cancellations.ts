/**
 * Cancels takes whose callers have given up: refunds those that were charged, and fences their late attempts.
 *
 * After a read barrier, each round reads what the state has recorded of every take, and either has its result or logs
 * the commands that lead to one. A cancel keeps no other state, so any member can repeat it or run it concurrently.
 *
 * | the take's record | commands | result |
 * |---|---|---|
 * | fenced at REFUNDED | | `refunded`, or `unknown` if one of several keys has usage and is now mapped |
 * | fenced at NOT_CHARGED | | `notCharged`, or `unknown` if a charge may have been forgotten |
 * | charged | drop its replays, then `usageReverse` | |
 * | charged, with an open reservation | settle that at 0, then fence | |
 * | charged, with a settled reservation | | `failed` |
 * | any other | fence | without allowances, as for NOT_CHARGED and with no command |
 *
 * Invariant: the command that refunds a take also ends its record as charged, so it is refunded at most once.
 */
import {
  CANCELED,
  type CancelResult,
  OK,
  OP,
  TAKE,
  type TakeItem,
  type TakeRequest,
  type UsageAdjust,
  type UsageItem,
  type UsageOutcome,
  type UsageReverse,
  type UsageTake,
} from '@leasehold/protocol'
import type { Clock, Random } from '../../ports/index.js'
import {
  CANCEL_ATTEMPT_MIN,
  type Fingerprint,
  type Replica,
  replaysKeyOf,
  type TakeCharge,
} from '../../replica/index.js'
import type { CatchUps } from '../freshness.js'
import { resolveKeyOverride } from '../keyed/plans.js'
import { QUOTA_LIMITS as L } from '../limits.js'
import type { Cancellation } from '../quota-service.js'
import type { QuotaReplies, Rejection, ReplyTarget } from '../replies.js'
import type { Rates } from '../take/rates.js'
import { fingerprintOfTake } from '../take/take.js'
import type { QuotaValidator } from '../validation.js'
import { NO_FINGERPRINT, type UsageLog, uncountedItem } from './usage-log.js'

/** The attempt numbers of a cancel's fences, which are stored. */
const NOT_CHARGED = CANCEL_ATTEMPT_MIN
const REFUNDED = NOT_CHARGED + 1

const SETTLED: CancelResult = {
  outcome: 'failed',
  code: 'STALE',
  detail: 'cannot cancel the take: its reservation has been settled, so its actual cost stays charged',
}

const failed = ({ code, message }: Rejection): CancelResult => ({ outcome: 'failed', code, detail: message })

/** Other commands of the request may have been executed, whatever the code of this one promises. */
const incomplete = ({ code }: Rejection): Rejection => ({
  code: 'OUTCOME_UNKNOWN',
  message: `the cancel was interrupted (${code}), so some takes may still be charged; repeat it`,
})

type Command = UsageTake | UsageAdjust | UsageReverse

interface Progress {
  readonly take: TakeRequest
  readonly fingerprint: Fingerprint
  /** When it may first have been charged, on the monotonic clock. */
  readonly sinceMs: number
  readonly ownTakenAtMs: number | undefined
  /** The tokens of its first item, once this request has found it charged. */
  tokens: number
  result: CancelResult | null
}

interface CancellationsDeps {
  readonly replica: Replica
  readonly clock: Clock
  readonly random: Random
  readonly replies: QuotaReplies
  readonly validator: QuotaValidator
  readonly catchUps: CatchUps
  readonly log: UsageLog
  readonly rates: Rates
}

export class Cancellations {
  readonly #deps: CancellationsDeps

  constructor(deps: CancellationsDeps) {
    this.#deps = deps
  }

  /** See `QuotaService.cancel`. */
  cancel(cancellations: readonly Cancellation[], target: ReplyTarget, deadlineMs: number): void {
    const { clock, catchUps, replies, validator } = this.#deps
    const nowMs = clock.monotonicMs()
    const takes = cancellations.map(({ take, ageMs, ownTakenAtMs, refusal }): Progress => {
      const result = refusal ? failed(refusal) : null
      return { take, fingerprint: fingerprintOfTake(take), sinceMs: nowMs - ageMs, ownTakenAtMs, tokens: 0, result }
    })
    const start = (outage: Rejection | null): void => {
      const rejection = outage ?? validator.validate([])
      if (rejection === null) this.#runRound(takes, target, deadlineMs)
      else replies.reject(target, rejection)
    }
    // This member has applied the charge of its own attempt.
    if (takes.every(({ ownTakenAtMs }) => ownTakenAtMs !== undefined)) start(null)
    // The recipient is not the owner, so the refunds go on if it disconnects.
    else catchUps.add(this, start)
  }

  /** The commands of one round are submitted together, so they share log entries. */
  #runRound(takes: readonly Progress[], target: ReplyTarget, deadlineMs: number): void {
    const { log, replies } = this.#deps
    const commands: (readonly [Progress, Command])[] = []
    for (const one of takes) {
      const next = one.result ?? this.#nextStep(one)
      if ('outcome' in next) one.result = next
      else for (const command of next) commands.push([one, command])
    }
    if (commands.length === 0) {
      this.#finish(takes, target)
      return
    }
    let failure: Rejection | null = null
    const done = afterCalls(commands.length, () =>
      failure === null ? this.#runRound(takes, target, deadlineMs) : replies.reject(target, incomplete(failure)),
    )
    for (const [one, command] of commands)
      log.submit(command, deadlineMs, (outcome) => {
        if ('code' in outcome) failure = outcome
        else if (one.ownTakenAtMs !== undefined) one.result = resultOfOwnAttempt(outcome)
        done()
      })
  }

  #nextStep(one: Progress): CancelResult | readonly Command[] {
    const { replica, log, validator } = this.#deps
    const { take, fingerprint, ownTakenAtMs } = one
    if (ownTakenAtMs !== undefined) return this.#refundOwnAttempt(one, ownTakenAtMs)
    // A take without any key is never counted, so its cancel is a mistake, such as an omitted key. Other takes are not
    // validated: their quotas may have been changed or deleted since.
    const invalid = take.items.every(({ key }) => key === null) ? validator.validate(validator.clampItems(take)) : null
    if (invalid !== null) return failed(invalid)
    const record = replica.state.recentTake(fingerprint)
    if (record.state === 'charged') return this.#refund(one, record)
    const fencedAt = record.state === 'fenced' ? record.attempt : 0
    const hasUsage = ({ quota, key }: TakeItem): boolean => key !== null && replica.state.hasUsage(quota, key)
    if (fencedAt === REFUNDED)
      return {
        outcome: take.items.some((item) => this.#isSkipped(take, item) && hasUsage(item)) ? 'unknown' : 'refunded',
      }
    const isCounted = take.items.some(log.counts)
    if (isCounted && fencedAt !== NOT_CHARGED) return [fence(fingerprint, NOT_CHARGED)]
    // A quota may have lost its allowances since the take.
    const mayHaveUsage = isCounted || take.items.some(hasUsage)
    const isRemembered = replica.state.remembersTakesFor(this.#deps.clock.monotonicMs() - one.sinceMs)
    return { outcome: mayHaveUsage && !isRemembered ? 'unknown' : 'notCharged' }
  }

  #refund(one: Progress, charge: TakeCharge): CancelResult | readonly Command[] {
    const { take, fingerprint } = one
    const { tokens, takenAtMs, estimate, replays, reservation } = charge
    const first = take.items[0]!
    // The record has the tokens of the first counted item, which need not be the first.
    one.tokens = take.mode === TAKE.upTo ? tokens : first.cost
    const refund = settle(uncountedItem({ ...first, key: first.key ?? '' }, -tokens, takenAtMs))
    if (reservation !== undefined) {
      const { id: reservationId, expiresMs, plan, periods } = reservation
      if (periods === 0) return SETTLED
      const named = { reservationId, expiresMs, periods, estimate: tokens, ...(plan !== null && { countedPlan: plan }) }
      // If its caller's settle comes first, the take stays charged, and the fence has no effect.
      return [{ ...refund, ...named }, fence(fingerprint, REFUNDED)]
    }
    // A take with replays is not reversed. Abandoning the record of the replays lowers their count, and refunds nothing.
    const dropReplay = { ...refund, ...attemptOf(replaysKeyOf(fingerprint)) }
    const items = this.#chargedItems(one, takenAtMs)
    // Without items, its usage has been erased.
    const attempt = items.length > 0 ? REFUNDED : NOT_CHARGED
    const reverse = { op: OP.usageReverse, principal: '', ...fingerprint, attempt, takenAtMs, estimate, items }
    return [...Array<Command>(Math.min(replays, L.cancelReplaysPerRoundMax)).fill(dropReplay), reverse]
  }

  /** The state machine refunds a take with a fingerprint only for the last of its admitted attempts. */
  #refundOwnAttempt(one: Progress, takenAtMs: number): CancelResult | readonly Command[] {
    const attempt = one.fingerprint !== NO_FINGERPRINT && attemptOf(one.fingerprint)
    one.tokens = one.take.items[0]!.cost
    const refunds = this.#chargedItems(one, takenAtMs).map((item) => ({
      ...settle({ ...item, tokens: -item.tokens }),
      ...attempt,
    }))
    return refunds.length > 0 ? refunds : { outcome: 'notCharged' }
  }

  /** The items that have usage from that date, although their quotas may count other periods by now, or none. */
  #chargedItems({ take, tokens }: Progress, takenAtMs: number): readonly UsageItem[] {
    const { replica } = this.#deps
    return take.items.flatMap((item, index) => {
      if (item.key === null || this.#isSkipped(take, item)) return []
      const periods = replica.state.periodsOfTake(item.quota, item.key, takenAtMs)
      // A refund finds its windows by their periods and the date.
      const windows = periods.map((per) => ({ per, startMs: 0, endMs: 0, nextEndMs: 0 }))
      return windows.length === 0
        ? []
        : { ...uncountedItem(item, index === 0 ? tokens : item.cost, takenAtMs), windows }
    })
  }

  /** A mapped key's usage may be from this take or from earlier ones. If it is the only item, it was mapped after this one. */
  #isSkipped({ items }: TakeRequest, item: TakeItem): boolean {
    return items.length > 1 && resolveKeyOverride(this.#deps.replica, item).key === null
  }

  /** Returns the rates of the takes that this request has refunded, and replies. They refill anyway, so errors are ignored. */
  #finish(takes: readonly Progress[], target: ReplyTarget): void {
    const { random, rates, replies } = this.#deps
    const randomId = () => Buffer.from(random.bytes(12)).toString('hex')
    const changes = takes.flatMap(({ take, fingerprint: { id, check }, ownTakenAtMs, tokens, result }) =>
      take.items.flatMap((item, index) => {
        const { quota, key, cost, plan } = item
        if (result!.outcome !== 'refunded' || tokens === 0 || key === null || rates.of(item).length === 0) return []
        // Concurrent cancels of a take are one adjustment, but each attempt of a gateway has its own.
        const request = ownTakenAtMs === undefined ? `cancel:${id}:${check}:${index}` : randomId()
        return { quota, key, tokens: index === 0 ? -tokens : -cost, request, ...(plan && { plan }) }
      }),
    )
    const results = takes.map(({ result }) => result!)
    const done = afterCalls(changes.length + 1, () => replies.send(target, OK, CANCELED.encode({ results })))
    for (const change of changes) rates.adjust(change, done)
    done()
  }
}

/** If another attempt has been admitted, the charge is that attempt's. */
const resultOfOwnAttempt = ({ outcome }: UsageOutcome): CancelResult => ({
  outcome: outcome === 'done' ? 'refunded' : 'notCharged',
})

const fence = (take: Fingerprint, attempt: number): UsageTake => ({
  op: OP.usageTake,
  principal: '',
  ...take,
  attempt,
  upTo: false,
  items: [],
})

/** It needs no fingerprint of its own: the take's record or its reservation prevents a second refund. */
const settle = (item: UsageItem): UsageAdjust => ({
  op: OP.usageAdjust,
  principal: '',
  ...NO_FINGERPRINT,
  kind: 'settle',
  per: null,
  takenAtMs: item.atMs,
  item,
})

const attemptOf = ({ id, check }: Fingerprint) => ({ takeId: id, takeCheck: check })

/** Returns a function whose last call of `count` calls `then`. */
function afterCalls(count: number, then: () => void): () => void {
  let left = count
  return () => {
    if (--left === 0) then()
  }
}
