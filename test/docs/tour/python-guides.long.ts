/** Runs the Python programs of the guides to locks, leader election, semaphores and read-write locks. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { pythonMissing } from '../../python/python.js'
import { ProcessCluster } from '../../support/process-cluster.js'
import { waitFor } from '../../support/until.js'
import { blocksOf } from './blocks.js'
import { ROOT, stepsOfPage } from './pages.js'
import { edited, sourceOf, startProgram } from './programs.js'
import { countOf, exitOf, untilPrinted } from './recipes.js'

const skip = pythonMissing()
const [lock, leader, ...untested] = blocksOf(readFileSync(join(ROOT, 'docs/use/locks.md'), 'utf8')).flatMap((block) =>
  block.language === 'python' ? block.text : [],
) as [string, string, ...string[]]

t.test('the Python programs', { skip }, async (t) => {
  const cluster = new ProcessCluster(t)
  const url = cluster.url(await cluster.serve('n1'))
  const run = (source: string) => startProgram(t, 'python', source, { LEASEHOLD_URL: url })
  const start = (page: string, edits: Record<string, string> = {}) => run(sourceOf(page, 'python', edits))
  const untilLease = (name: string, holders: number, waiters: number) =>
    waitFor(`${name} has ${holders} holders and ${waiters} waiters`, async () => {
      const response = await fetch(`${url}/v1/leases/${encodeURIComponent(name)}`)
      const lease = (await response.json()) as { holders?: unknown[]; waiters?: number }
      return lease.holders?.length === holders && lease.waiters === waiters
    })

  t.same(untested, [], 'every program is here')
  const exports = [run(lock), run(lock)]
  t.same(await Promise.all(exports.map(exitOf)), [0, 0])
  const outputs = exports.map((one) => one.output()).sort()
  const first = Number(/\d+/.exec(outputs[0]!))
  const pagesOf = (token: number) => `token ${token}: page 1\ntoken ${token}: page 2\n`
  t.same(outputs, [first, first + 1].map(pagesOf))

  const longTtl = { 'on_error=': 'ttl="1h", on_error=' }
  const failing = run(
    edited(leader, { ...longTtl, 'time.sleep(1)': `assert lease.token > ${first + 2}; time.sleep(1)` }),
  )
  await untilPrinted(failing, `leading with token ${first + 3}`)
  await untilPrinted(failing, "the leader's work failed")
  const standby = run(edited(leader, longTtl))
  await untilLease('jobs/leader', 1, 1)
  t.equal(countOf(standby, 'leading'), 0)
  failing.child.kill('SIGTERM')
  t.equal(await exitOf(failing), 0)
  await untilPrinted(standby, `leading with token ${first + 4}`)

  // The work of the following programs lasts until their input ends.
  const untilInputEnds = '__import__("sys").stdin.read()'
  const inNode = edited(stepsOfPage('examples/semaphores.md')[0]!.text, {
    'const leasehold':
      "const inputEnd = new Promise((end) => process.stdin.resume().once('end', end))\nconst leasehold",
    'sleep(500, null, { signal })': 'inputEnd',
  })
  const python = start('examples/semaphores.md', { 'time.sleep(0.5)': untilInputEnds })
  await untilLease('db/migrations', 2, 1)
  const node = startProgram(t, 'js', inNode, { LEASEHOLD_URL: url })
  await untilLease('db/migrations', 2, 4)
  python.child.stdin!.end()
  t.equal(await exitOf(python), 0)
  await untilLease('db/migrations', 2, 1)
  node.child.stdin!.end()
  t.equal(await exitOf(node), 0)
  for (const one of [python, node]) t.equal(one.output().match(/migrating \w+ in slot [01]/g)?.length, 3)

  const reader = start('examples/read-write-lock.md', { 'print("reading")': `print("reading"); ${untilInputEnds}` })
  await untilPrinted(reader, 'reading')
  const writer = start('examples/read-write-lock.md')
  await untilLease('catalog', 1, 1)
  await untilPrinted(writer, 'reading')
  t.equal(countOf(writer, 'writing'), 0, 'readers share the lock, and a writer waits for them')
  reader.child.stdin!.end()
  for (const one of [reader, writer]) t.same([await exitOf(one), one.output()], [0, 'reading\nwriting\n'])
})
