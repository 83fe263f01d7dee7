/** The kill test runner: `npm run kill -- [--rounds N] [--seed S]`. Exits with 1 on a violation or a weak round. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { checkKillHistory } from './checker.js'
import { runKillRounds } from './rounds.js'

const ACKNOWLEDGED_MIN = 200

const { values } = parseArgs({ options: { rounds: { type: 'string' }, seed: { type: 'string' } } })
const rounds = Number(values.rounds ?? 50)
const seed = Number(values.seed ?? Date.now() % 2 ** 31)
if (!Number.isSafeInteger(rounds) || rounds < 1 || !Number.isSafeInteger(seed)) {
  console.error('usage: npm run kill -- [--rounds N] [--seed S]')
  process.exit(2)
}
const dataPath = await mkdtemp(join(tmpdir(), 'leasehold-kill-'))
try {
  const result = await runKillRounds({ rounds, seed, dataPath, acknowledgedMin: ACKNOWLEDGED_MIN })
  const minimum = (measure: (round: (typeof result.rounds)[number]) => number) =>
    Math.min(...result.rounds.map(measure))
  const violations = checkKillHistory(result.history)
  const weak = result.rounds.filter((round) => round.acknowledged < ACKNOWLEDGED_MIN || round.unanswered < 1).length
  for (const line of violations) console.log(line)
  const { requests, events, reads } = result.history
  const unknown = requests.filter((request) => request.outcome === null).length
  console.log(
    `${rounds} rounds: ${requests.length} requests, ${unknown} of unknown outcome, ${events.length} events, ${reads.length} reads`,
  )
  console.log(
    `minimum per round: ${minimum((r) => r.acknowledged)} acknowledgements, ${minimum((r) => r.unanswered)} in flight at the kill`,
  )
  console.log(`${violations.length} violations, ${weak} rounds too weak to count (seed ${seed})`)
  process.exitCode = violations.length + weak > 0 ? 1 : 0
} finally {
  await rm(dataPath, { recursive: true, force: true })
}
