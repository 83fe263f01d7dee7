/**
 * Runs random commands with mixed `slots` on one bare state machine, and checks them with the simulator's history and
 * event checkers. Unlike a simulation, it takes milliseconds and has no reference model that would fail first.
 */
import type { ClientCommand, HistoryEvent, Reply } from '@leasehold/protocol'
import { fencingToken, OFFERED, OK, OP, QUEUED, WAITING } from '@leasehold/protocol'
import { acquire, Driver, release, renew, request, revoke, transfer } from '../../server/machine/driver.js'
import { grantOf, liveTokens } from '../../support/replies.js'
import { checkLeaseEvents } from '../linearizability/lease-events.js'
import type { SlotTerms } from '../linearizability/slot-rule.js'
import { ClientHistory, checkHistory } from './checkers/history.js'
import { Prng } from './env/prng.js'
import { Scheduler } from './env/scheduler.js'

const NAME = 'a'
const HOLDERS = ['x', 'y', 'z']
const COMMANDS = 200
const STEPS_MAX = 200_000
const LOST_REPLY_SHARE = 0.03

function randomCommand(rng: Prng, tokens: readonly number[], key: number): ClientCommand {
  const roll = rng.next()
  if (roll < 0.4 || tokens.length === 0) {
    return acquire(NAME, rng.pick(HOLDERS), {
      slots: rng.pick([1, 2, 3, 3, 4, 4, 9, 9]),
      waitMs: rng.pick([0, 600]),
      priority: rng.pick([0, 0, 1]),
      lockDelayMs: rng.pick([0, 0, 300]),
      request: request(key),
    })
  }
  const token = rng.pick(tokens.slice(-5))
  if (roll < 0.6) return renew(NAME, token)
  if (roll < 0.8) return release(NAME, token)
  if (roll < 0.92) return transfer(NAME, token, rng.pick(HOLDERS))
  return roll < 0.97 ? { ...revoke(NAME), token: fencingToken(token) } : revoke(NAME)
}

/** Returns the violations, and the most holders that a read returned. */
export function checkMachineHistory(seed: number): { violations: string[]; holdersMax: number } {
  const rng = new Prng(seed)
  // With small limits, admissions and revocations continue over several entries.
  const driver = new Driver({ backlogPerEntryMax: rng.pick([1, 256]), sweepPerEntryMax: rng.pick([1, 256]) })
  const scheduler = new Scheduler()
  const history = new ClientHistory(scheduler)
  type Call = ReturnType<ClientHistory['recordCall']>
  const waiting = new Map<number, Call>()
  const terms = new Map<number, SlotTerms>()
  const events: HistoryEvent[] = []
  /** Tokens that clients know, and have not released or transferred. */
  let tokens: number[] = []
  const onReply = (call: Call, { code, fields }: Reply): void => {
    const { command } = call
    if (code === QUEUED) {
      waiting.set(WAITING.decode(fields).waiter, call)
      history.recordQueued(call)
      return
    }
    if (code === OK && (command.op === OP.release || command.op === OP.transfer))
      tokens = tokens.filter((token) => token !== command.token)
    if (rng.chance(LOST_REPLY_SHARE)) return
    history.recordReply(call, code, fields)
    if (command.op !== OP.acquire || (code !== OK && code !== OFFERED)) return
    const { token, slot } = grantOf({ code, fields })
    terms.set(token, { slot, slots: command.slots ?? 1 })
    tokens.push(token)
  }
  let holdersMax = 0
  scheduler.nowMs = 10_000
  for (let key = 1; key <= COMMANDS; key++) {
    scheduler.nowMs += 2 + rng.int(150)
    const call = history.recordCall(randomCommand(rng, tokens, key))
    call.attempts = 1
    const applied = driver.at(scheduler.nowMs, call.command)
    events.push(...applied.events)
    onReply(call, applied.replies[0]!)
    for (const { waiter, reply } of applied.settled) onReply(waiting.get(waiter)!, reply)
    holdersMax = Math.max(holdersMax, driver.machine.holders(NAME).length)
    if (rng.chance(0.3)) history.recordRead(NAME, ++scheduler.nowMs, liveTokens(driver.machine.lease(NAME)))
  }
  const { nonLinearizable, undecided } = checkHistory(history.lines(), STEPS_MAX)
  const violations = checkLeaseEvents(events, terms)
  if (nonLinearizable !== null) violations.push(nonLinearizable)
  if (undecided > 0) violations.push('the history got no verdict')
  return { violations, holdersMax }
}
