/**
 * Long polling for queued acquires (`Leasehold-Poll-Ms`). Between polls the request is parked: it stays attached to the
 * replica, so the cluster still counts its waiter as connected, and the next poll resumes it without a log write.
 *
 * Parking is only an optimization. A poll that finds nothing to resume goes through the log, where its request token
 * replays the place in the queue or the outcome. A result that arrives between polls can therefore be dropped.
 */
import { type Acquire, ERRORS, type ErrorCode, FAILURE, type Reply } from '@leasehold/protocol'
import type { Clock } from '../../../ports/index.js'
import { CLIENT_BYTES, type ClientMemory, decodedBytes, type Intake, USE } from '../../intake/index.js'
import type { HttpLimits } from '../limits.js'

export const failure = (code: ErrorCode, detail: string, retryAfterMs = 0): Reply => ({
  code: ERRORS[code].wire,
  fields: FAILURE.encode({ detail, retryAfterMs }),
})

export const STILL_WAITING = { ...failure('STILL_WAITING', ''), waited: true }

interface PolledRequest {
  /** Resubmits the request if its waiter is no longer attached to this member. */
  reattach(): void
}

const PARAMETERS = ['name', 'holder', 'ttlMs', 'priority', 'lockDelayMs', 'meta', 'slots'] as const

const keyOf = ({ principal, request }: Acquire): string => `${request!.scope} ${request!.key} ${principal}`

export class Polls<R extends PolledRequest> {
  readonly #clock: Clock
  readonly #memory: ClientMemory
  readonly #limits: HttpLimits
  readonly #parked = new Map<string, { readonly request: R; readonly command: Acquire }>()
  /** Queued requests whose client awaits a response. The timer runs only while there are any. */
  readonly #active = new Set<R>()
  #armed = false

  constructor({ clock, memory }: Intake, limits: HttpLimits) {
    this.#clock = clock
    this.#memory = memory
    this.#limits = limits
  }

  activate(request: R): void {
    this.#active.add(request)
    this.#arm()
  }

  /** Calls `onExpiry` unless the next poll comes in time. Returns a function that cancels this. */
  park(request: R, command: Acquire, onExpiry: () => void): () => void {
    const key = keyOf(command)
    this.#active.delete(request)
    this.#parked.set(key, { request, command })
    const cancel = this.#clock.after(this.#limits.pollGapMs, onExpiry)
    // It needs no check, because it replaces the larger memory of the request that has just ended.
    let bytes =
      CLIENT_BYTES.poll +
      key.length +
      command.name.length +
      decodedBytes(command.holder.length + (command.meta?.length ?? 0))
    this.#memory.add(USE.waitingAcquire, bytes)
    return () => {
      cancel()
      this.#memory.add(USE.waitingAcquire, -bytes)
      bytes = 0
      if (this.#parked.get(key)?.request === request) this.#parked.delete(key)
    }
  }

  deactivate(request: R): void {
    this.#active.delete(request)
  }

  /** The parked request with the same key and parameters. `waitMs` may differ: the first attempt fixed the deadline. */
  findParked(command: Acquire): R | undefined {
    const parked = this.#parked.get(keyOf(command))
    return PARAMETERS.every((field) => parked?.command[field] === command[field]) ? parked?.request : undefined
  }

  #arm(): void {
    if (this.#armed || this.#active.size === 0) return
    this.#armed = true
    this.#clock.after(this.#limits.pollCheckMs, () => {
      this.#armed = false
      for (const request of [...this.#active]) request.reattach()
      this.#arm()
    })
  }
}
