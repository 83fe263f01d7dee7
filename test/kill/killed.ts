/** Defines the test that a server loses no acknowledged write across repeated SIGKILLs. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from 'tap'
import { judge } from './checker.js'
import { killRounds } from './rounds.js'

export const ACKNOWLEDGED_MIN = 200

export function surviveKills(rounds: number, seed: number): void {
  const claim = 'kill -9 under load: no acknowledged write is lost, fencing tokens increase, no lease ends early'
  t.test(claim, { timeout: 600_000 }, async (t) => {
    const dataPath = await mkdtemp(join(tmpdir(), 'leasehold-kill-'))
    t.teardown(() => rm(dataPath, { recursive: true, force: true }))
    const killed = await killRounds({ rounds, seed, dataPath, acknowledgedMin: ACKNOWLEDGED_MIN })
    t.equal(killed.rounds.length, rounds)
    for (const { acknowledged, unanswered } of killed.rounds) {
      t.ok(acknowledged >= ACKNOWLEDGED_MIN, `${acknowledged} acknowledgements`)
      t.ok(unanswered >= 1, `${unanswered} in flight at the kill`)
    }
    t.ok(killed.history.looks.length > 0 && killed.history.events.length > 0)
    t.same(judge(killed.history), [], `seed ${seed}`)
  })
}
