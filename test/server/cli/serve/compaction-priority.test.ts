/** Which threads of a server get a lower priority. */
import { execFile, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { constants, getPriority } from 'node:os'
import { promisify } from 'node:util'
import t from '#tap'
import { HANG_MS } from '../../../support/until.js'

const PROGRAM = `
import { readdirSync } from 'node:fs'
import { getPriority } from 'node:os'
import { Worker } from 'node:worker_threads'
import { deprioritizeCompaction } from '${import.meta.resolve('#server/cli/process/compaction-priority.js')}'

const before = getPriority()
await deprioritizeCompaction(10)
new Worker('setInterval(() => {}, 1000)', { eval: true })
setInterval(() => {
  const nicer = readdirSync('/proc/self/task').filter((thread) => getPriority(Number(thread)) > before)
  if (nicer.length === 0) return
  console.log(JSON.stringify([nicer.length, getPriority() - before]))
  process.exit()
}, 10)`

const canRun = spawnSync('taskset', ['--version']).status === 0 && getPriority() < constants.priority.PRIORITY_LOW
const skip = canRun ? false : 'needs Linux, taskset, and a priority that can be lowered'

t.test('on a single CPU, only threads that start later are deprioritized', { skip }, async (t) => {
  const cpu = /Cpus_allowed_list:\s*(\d+)/.exec(readFileSync('/proc/self/status', 'utf8'))![1]!
  const command = ['--cpu-list', cpu, process.execPath, '--input-type=module', '--eval', PROGRAM]
  const { stdout } = await promisify(execFile)('taskset', command, { timeout: HANG_MS })
  t.same(JSON.parse(stdout), [1, 0])
})
