/** Faults of a member at rest: what it leaves out, puts off and no longer looks at. */
import type { Mutant } from './mutant.js'

const IDLE = 'test/replica/idle.test.ts'
const ROUNDS = 'test/member/coalesced-timers.test.ts'

export const restFaults: readonly Mutant[] = [
  {
    name: 'rest: a tick that was left out is never made up for',
    claim: 'whatever comes in finds as many ticks behind it as if none were left out',
    find: 'this.#dueMs = NONE\n    this.#tick()',
    replace: 'this.#dueMs = NONE',
    tests: [IDLE],
  },
  {
    name: 'rest: a tick that was left out waits for the next one, whatever comes in',
    claim: 'whatever comes in finds as many ticks behind it as if none were left out',
    find: 'if (this.#dueMs !== NONE && this.#clock.monotonicMs() >= this.#dueMs) this.#end()',
    replace: 'if (this.#dueMs !== NONE && this.#clock.monotonicMs() >= 2 * this.#dueMs) this.#end()',
    tests: [IDLE],
  },
  {
    name: 'rest: every tick wakes a member',
    claim: 'members wake up for half of their ticks while nobody asks for anything',
    find: 'const periodMs = this.#look() ? 2 * tickMs : tickMs',
    replace: 'const periodMs = this.#look() ? tickMs : tickMs',
    tests: [IDLE],
  },
  {
    name: 'rest: a leader leaves out the tick at which a beat is due',
    claim: 'a leader at rest wakes up for a beat as one that works does',
    find: 'return !this.#leading || !this.#beats.dueAt(tickMs, this.#machine.current.timed)',
    replace: 'return true',
    tests: [IDLE],
  },
  {
    name: 'rest: what is periodic is done early, with what comes before it',
    claim: 'nothing is early, and nothing later than a quarter of its period',
    find: 'if (round.dueMs > nowMs + ROUNDED_MS) continue',
    replace: 'if (round.dueMs > nowMs + 30 * ROUNDED_MS) continue',
    tests: [ROUNDS],
  },
  {
    name: 'rest: a timer for each thing that is periodic',
    claim: 'what may wait is done when the process wakes up anyway',
    find: 'wakeMs = Math.min(wakeMs, dueMs + lateMs)',
    replace: 'wakeMs = Math.min(wakeMs, dueMs + 0 * lateMs)',
    tests: [ROUNDS],
  },
  {
    name: 'rest: a stall is forgotten once the loop is watched in another way',
    claim: 'the longest stall is told once, whatever came after it',
    find: 'if (busy === this.#isBusy) return\n    this.#gather()',
    replace: 'if (busy === this.#isBusy) return',
    tests: ['test/member/event-loop-stall.test.ts'],
  },
]
