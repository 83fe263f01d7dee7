/** Two kills of a real server, and of one with a bug. kill.soak.ts and `npm run kill` run more rounds. */

import { fileURLToPath } from 'node:url'
import t from '#tap'
import { scratch } from '../../support/process.js'
import { ACKNOWLEDGED_MIN, defineKillTest } from './define-kill-test.js'
import { runKillRounds } from './rounds.js'

defineKillTest(2, 1)

t.test('a mutant that replies before it writes loses its log tail and refuses to restart', async (t) => {
  const dataPath = scratch(t)
  const late = fileURLToPath(new URL('../../../system/kill/late.mjs', import.meta.url))
  const nodeFlags = ['--import', late]
  const killed = runKillRounds({ rounds: 3, seed: 1, dataPath, acknowledgedMin: ACKNOWLEDGED_MIN, nodeFlags })
  await t.rejects(killed, /Acknowledged writes are missing/)
})
