/**
 * Draws after a lost connection while the client holds tokens, for none if none are needed. A member sends a pause only
 * to the clients that have drawn from it.
 */

import { CONTROLS_REVISION } from '@leasehold/protocol'
import { Alarm } from '../time/timer-wheel.js'
import { planForWaiters } from './draw-plan.js'
import type { DrawSender } from './draw-sender.js'
import type { QuotaState } from './quota-state.js'

/** How often to check whether a member has answered, or another draw is needed. */
const CHECK_MS = 100

export class ReconnectDraw {
  readonly #state: QuotaState
  readonly #draws: DrawSender
  readonly #alarm = new Alarm((nowMs) => this.#check(nowMs))

  constructor(state: QuotaState, draws: DrawSender) {
    this.#state = state
    this.#draws = draws
  }

  /** Call when the connection is lost. */
  start(): void {
    if (this.#state.hasTokens) this.#state.deps.wheel.set(this.#alarm, 0)
  }

  close(): void {
    this.#state.deps.wheel.clear(this.#alarm)
  }

  #check(nowMs: number): void {
    const { connections, wheel } = this.#state.deps
    const hasDrawn = connections.open && this.#draws.lastReply.connection === connections.generation
    if (this.#state.closed || hasDrawn || !this.#state.hasTokens || connections.revision < CONTROLS_REVISION) return
    this.#draws.request(planForWaiters, nowMs)
    wheel.set(this.#alarm, nowMs + CHECK_MS)
  }
}
