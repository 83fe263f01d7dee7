/** The kill test notices a server that replies before it writes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t from '#tap'
import { ACKNOWLEDGED_MIN } from './define-kill-test.js'
import { runKillRounds } from './rounds.js'

t.setTimeout(600_000)

t.test('a mutant that replies before it writes loses its log tail and refuses to restart', async (t) => {
  const dataPath = await mkdtemp(join(tmpdir(), 'leasehold-kill-'))
  t.teardown(() => rm(dataPath, { recursive: true, force: true }))
  const late = fileURLToPath(new URL('../../kill/late.mjs', import.meta.url))
  const nodeFlags = ['--import', late]
  const killed = runKillRounds({ rounds: 3, seed: 1, dataPath, acknowledgedMin: ACKNOWLEDGED_MIN, nodeFlags })
  await t.rejects(killed, /before it served/)
})
