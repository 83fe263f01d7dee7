/**
 * Waiting takes that have an Idempotency-Key, which may span several requests to this member (`Leasehold-Poll-Ms`).
 *
 * Tokens that nobody collects cannot be returned without exceeding the rate, and the client may have moved to another
 * member. So after a poll, a take goes through three stages:
 *
 * 1. It can still be served, for the moment that a prompt client needs to send the next poll.
 * 2. It stays in its queue, so that smaller takes do not get the tokens saved for it, but leaves if its turn comes.
 * 3. Only its age is kept, with which a later request regains its place.
 *
 * A take that is withdrawn while it is in the log is still charged to its allowances. The next request replays it.
 */
import { ERRORS, OK } from '@leasehold/protocol'
import type { Clock } from '../../../ports/index.js'
import { CLIENT_BYTES, type ClientMemory, decodedBytes, type Intake, USE } from '../../intake/index.js'
import type { HttpLimits } from '../limits.js'
import { failure, STILL_WAITING } from './polls.js'
import type { CommandResult, Requester, TakeOperation } from './request-types.js'
import { RetryingTakes } from './retrying-takes.js'

type Submit = (operation: TakeOperation, requester: Requester) => Promise<CommandResult | null>

/** An open request. */
interface Poll {
  readonly operation: TakeOperation
  readonly requester: Requester
  readonly untilMs: number
  respond(result: CommandResult | null): void
}

interface PolledTake {
  readonly id: string
  sinceMs: number
  /** That of its latest request. */
  behind: number
  poll: Poll | null
  /** Between two requests, it can be served before this time. */
  servableUntilMs: number
  /** Set while the take is in its queue. `poll` is the request that put it there. */
  queued: { readonly poll: Poll; withdraw(): void } | null
  /** A result that arrived between two requests. */
  result: CommandResult | null
  cancelTimer(): void
}

/** These depend on a request's `waitMs` and credential, so one request's result does not hold for the next. */
const PER_REQUEST_CODES = [ERRORS.QUOTA_EXCEEDED.wire, ERRORS.UNAUTHENTICATED.wire]

export class TakePolls {
  readonly #clock: Clock
  readonly #memory: ClientMemory
  readonly #limits: HttpLimits
  readonly #submit: Submit
  readonly #takes = new Map<string, PolledTake>()
  readonly #retrying: RetryingTakes

  constructor(intake: Intake, limits: HttpLimits, submit: Submit) {
    this.#clock = intake.clock
    this.#memory = intake.memory
    this.#retrying = new RetryingTakes(intake, limits)
    this.#limits = limits
    this.#submit = submit
  }

  /** Starts or continues the take that has this key and these parameters. Resolves to null on a disconnect. */
  poll(operation: TakeOperation, requester: Requester, key: string, pollMs: number | null) {
    return new Promise<CommandResult | null>((resolve) => {
      const nowMs = this.#clock.monotonicMs()
      const { mode, items, waitMs = 0, ageMs = 0, behind = 0 } = operation.take
      const id = JSON.stringify([operation.principal, key, mode, items])
      const known = this.#takes.get(id)
      if (known === undefined && this.#takes.size >= this.#limits.polledTakesMax) {
        resolve({ ...failure('LIMIT_REACHED', 'too many takes are waiting; nothing was taken'), waited: false })
        return
      }
      const take = known ?? newTake(id, nowMs)
      // It needs no check, because its request has passed one for more memory.
      if (known === undefined) this.#memory.add(USE.waitingTake, bytesOf(take))
      take.sinceMs = Math.min(take.sinceMs, nowMs - ageMs)
      take.behind = behind
      this.#takes.set(id, take)
      // A proxy may keep a request open after its client has given up on it and sent this one.
      this.#endPoll(take, STILL_WAITING)
      const stopListening = requester.onDisconnect(() => {
        if (take.poll === poll) this.#park(take, null, 0)
      })
      const respond = (result: CommandResult | null): void => {
        stopListening()
        this.#retrying.update(operation.take, result, take.sinceMs)
        resolve(result)
      }
      const poll = { operation, requester, untilMs: nowMs + waitMs, respond }
      const { takePollGapMs, takeHeldMs } = this.#limits
      // If its last poll went to another member, the next probably will too.
      const moves = take.queued === null && ageMs > takePollGapMs
      take.servableUntilMs = nowMs + (pollMs ?? 0) + (moves ? 0 : takePollGapMs)
      take.poll = poll
      if (pollMs !== null)
        take.cancelTimer = this.#clock.after(pollMs, () => this.#park(take, STILL_WAITING, takeHeldMs))
      if (take.result !== null) this.#settle(take, take.result)
      else if (take.queued === null || poll.untilMs < take.queued.poll.untilMs - takePollGapMs) this.#queue(take, poll)
    })
  }

  close(): void {
    for (const take of this.#takes.values()) if (take.poll === null) this.#forget(take, null)
    this.#retrying.close()
  }

  #queue(take: PolledTake, poll: Poll): void {
    withdraw(take)
    const { operation, requester, untilMs } = poll
    const nowMs = this.#clock.monotonicMs()
    const times = { waitMs: Math.max(0, Math.round(untilMs - nowMs)), ageMs: Math.floor(nowMs - take.sinceMs) }
    const queued = { poll, withdraw() {} }
    const onDisconnect = (listener: () => void) => {
      queued.withdraw = listener
      return () => {}
    }
    const onTurn = () => {
      if (take.poll === null && this.#clock.monotonicMs() >= take.servableUntilMs) withdraw(take)
    }
    const countWaiting = () => (this.#retrying.has(operation.take) ? 0 : 1 + take.behind)
    take.queued = queued
    const submitted = this.#submit(
      { ...operation, take: { ...operation.take, ...times, onTurn, countWaiting } },
      { ...requester, onDisconnect },
    )
    void submitted.then((result) => {
      if (result === null || (take.queued !== queued && result.code !== OK)) return
      withdraw(take)
      if (take.poll === poll || !PER_REQUEST_CODES.includes(result.code)) this.#settle(take, result)
      else if (take.poll === null) return
      // The open request may allow more time, or have a newer credential.
      else if (take.poll.untilMs > this.#clock.monotonicMs() + this.#limits.takePollGapMs) this.#queue(take, take.poll)
      else this.#settle(take, result)
    })
  }

  #settle(take: PolledTake, result: CommandResult): void {
    take.result = take.poll === null ? result : null
    if (take.poll === null) return
    // A client that waits through an election keeps its place.
    if (result.code === ERRORS.NO_QUORUM.wire) this.#park(take, result, 0)
    else this.#forget(take, result)
  }

  /** Ends the open request. The take stays in its queue for `queuedMs`, and keeps its age for longer. */
  #park(take: PolledTake, result: CommandResult | null, queuedMs: number): void {
    this.#endPoll(take, result)
    const leave = (): void => {
      withdraw(take)
      take.cancelTimer = this.#clock.after(this.#limits.takeKeptMs, () => this.#forget(take, null))
    }
    if (queuedMs > 0) take.cancelTimer = this.#clock.after(queuedMs, leave)
    else leave()
  }

  #forget(take: PolledTake, result: CommandResult | null): void {
    this.#endPoll(take, result)
    withdraw(take)
    if (this.#takes.delete(take.id)) this.#memory.add(USE.waitingTake, -bytesOf(take))
  }

  #endPoll(take: PolledTake, result: CommandResult | null): void {
    take.cancelTimer()
    take.poll?.respond(result)
    take.poll = null
  }
}

function newTake(id: string, sinceMs: number): PolledTake {
  return { id, sinceMs, behind: 0, poll: null, servableUntilMs: 0, queued: null, result: null, cancelTimer() {} }
}

const bytesOf = ({ id }: PolledTake): number => CLIENT_BYTES.poll + decodedBytes(id.length)

function withdraw(take: PolledTake): void {
  take.queued?.withdraw()
  take.queued = null
}
