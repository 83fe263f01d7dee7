/** Defines the test that a server loses no acknowledged write across repeated SIGKILLs. */

import t from '#tap'
import { scratch } from '../../support/process.js'
import { checkKillHistory } from './checker.js'
import { runKillRounds } from './rounds.js'

export const ACKNOWLEDGED_MIN = 200

export function defineKillTest(rounds: number, seed: number): void {
  const title = 'kill -9 under load: no acknowledged write is lost, fencing tokens increase, no lease ends early'
  t.test(title, async (t) => {
    const dataPath = scratch(t)
    const result = await runKillRounds({ rounds, seed, dataPath, acknowledgedMin: ACKNOWLEDGED_MIN })
    t.equal(result.rounds.length, rounds)
    for (const { acknowledged, unanswered } of result.rounds) {
      t.ok(acknowledged >= ACKNOWLEDGED_MIN, `${acknowledged} acknowledgements`)
      t.ok(unanswered >= 1, `${unanswered} in flight at the kill`)
    }
    t.ok(result.history.reads.length > 0 && result.history.events.length > 0)
    t.same(checkKillHistory(result.history), [], `seed ${seed}`)
  })
}
