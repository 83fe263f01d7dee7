/**
 * Data-driven tests of pitfalls from the literature and from other implementations, each as a readable transcript.
 * `RAFT_SCENARIOS=write` regenerates the expected output. Review the diff line by line before you accept it.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { play } from './script.js'

const folder = join(import.meta.dirname, '../../../../../server/log/raft/core/scenarios')
const files = readdirSync(folder).sort()

t.test('every scenario has a description and expected output', async (t) => {
  t.ok(files.length >= 25, `${files.length} scenarios`)
  for (const file of files) {
    const lines = readFileSync(join(folder, file), 'utf8').split('\n')
    t.match(lines[0], /^# /, `${file} has a description`)
    t.ok(lines.filter((line) => /^[^#>]/.test(line)).length >= 2, `${file} has expected output`)
  }
})

for (const file of files) {
  const path = join(folder, file)
  const script = readFileSync(path, 'utf8')
  t.test(`${file.replace('.txt', '').replaceAll('-', ' ')}: ${script.split('\n')[0]!.slice(2)}`, async (t) => {
    const played = play(script)
    if (process.env.RAFT_SCENARIOS === 'write') writeFileSync(path, played)
    t.equal(played, script)
    t.notMatch(played, /^!/m, 'no command failed')
  })
}
