/**
 * A place among those whom a member tells of a pool: asked for on each connection anew, for as long as it is wanted. Asks for no map: whoever has the
 * place is sent one.
 */
import { errorOfWire, LIMITS, OP } from '@leasehold/protocol'
import type { Core } from '../core/context.js'
import { LeaseholdError } from '../errors.js'
import { Call } from '../rpc/call.js'
import { ask, isOk, outcomeError } from '../rpc/request.js'
import { backoffMs } from '../rpc/retry-budget.js'
import type { Watching } from '../watch/watch-registry.js'

/** Longest pause before a pool that was not there is looked for again. */
const PAUSE_MS_MAX = 10_000

class PoolWatchCall extends Call {
  override readonly op = OP.poolWatch
  override readonly patient = true
  readonly #watch: PoolWatch

  constructor(watch: PoolWatch) {
    super()
    this.#watch = watch
    this.holds = false
  }
  override fields(): readonly unknown[] {
    this.#watch.opening(this)
    return this.#watch.withHistory ? [this.#watch.name, true] : [this.#watch.name]
  }
  override answered(code: number, fields: readonly unknown[]): void {
    this.#watch.answered(this, isOk(code) ? null : outcomeError(code, fields))
  }
  override failed(error: LeaseholdError): void {
    this.#watch.answered(this, error)
  }
}

export class PoolWatch implements Watching {
  readonly name: string
  readonly #core: Core
  /** The member will not have it, and why: it is asked again, unless the watch ends meanwhile. */
  readonly #refused: (error: LeaseholdError) => void
  #call: PoolWatchCall | null = null
  #openId = 0
  #failures = 0
  #ended = false
  /** Asks for maps with the pool's history, unless the member on this connection has rejected that as unknown. */
  withHistory = true

  /** Begins at once. */
  constructor(core: Core, name: string, refused: (error: LeaseholdError) => void) {
    this.#core = core
    this.name = name
    this.#refused = refused
    this.#open(0)
  }

  /** Asks now, where it pauses because the member would not have it. */
  hasten(): void {
    if (this.#failures === 0 || this.#call === null || this.#openId !== 0) return
    this.#core.calls.withdraw(this.#call)
    this.#call = null
    this.#open(0)
  }

  /** Safe to call twice. */
  end(): void {
    if (this.#ended) return
    this.#ended = true
    const id = this.#openId
    this.#detach()
    if (this.#call !== null) this.#core.calls.withdraw(this.#call)
    this.#call = null
    if (id === 0 || !this.#core.contact.open) return
    const request = { op: OP.poolUnwatch, body: () => [id], read: () => undefined, holds: false }
    ask(this.#core, request, { timeoutMs: this.#core.timeoutMs }).catch(() => {})
  }

  // as one of the watches of the connection

  event(): void {}

  ended(code: number, detail: string): void {
    this.#detach()
    if (this.#call !== null) this.#core.calls.withdraw(this.#call)
    this.#call = null
    this.#again(new LeaseholdError(errorOfWire(code), detail, { executed: 'yes' }))
  }

  lost(): void {
    this.withHistory = true
    this.#openId = 0
    this.#open(0)
  }

  // for its call

  opening(call: PoolWatchCall): void {
    this.#core.watches.add(call.id, this)
    this.#openId = call.id
  }

  answered(call: PoolWatchCall, error: LeaseholdError | null): void {
    if (this.#call !== call) return
    this.#call = null
    if (error === null) {
      this.#failures = 0
      this.#core.calls.reserve(call.id)
      this.#core.contact.listen()
      this.#core.contact.settle()
      return
    }
    this.#detach()
    if (error.code === 'INVALID_ARGUMENT' && this.withHistory) {
      this.withHistory = false
      this.#open(0)
    } else if (error.code !== 'CLOSED') this.#again(error)
  }

  #again(error: LeaseholdError): void {
    const { clocks, session } = this.#core
    this.#failures++
    this.#refused(error)
    this.#open(clocks.monotonicMs() + backoffMs(session.seed, 0, this.#failures, PAUSE_MS_MAX))
  }

  #open(startMs: number): void {
    if (this.#ended || this.#call !== null) return
    const { calls, clocks } = this.#core
    this.#call = new PoolWatchCall(this)
    calls.submit(this.#call, Math.max(startMs, clocks.monotonicMs()) + LIMITS.ttlMsMax, startMs)
  }

  #detach(): void {
    if (this.#openId === 0) return
    this.#core.watches.remove(this.#openId)
    this.#core.calls.free(this.#openId)
    this.#openId = 0
  }
}
