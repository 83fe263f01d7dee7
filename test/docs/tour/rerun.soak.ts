/** A newcomer runs the programs of the README and the tutorial against one server, repeatedly and in any order. */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { stepsOfPage } from './pages.js'
import { Terminal } from './terminal.js'
import { createWorkspace, kill, startServer } from './walk.js'

const PAGES = ['README.md', 'docs/getting-started.md']

/** The programs of a page, each with the command that follows it, and that command's output if the page shows it. */
function programsOf(page: string) {
  const steps = stepsOfPage(page)
  return steps.flatMap((step, at) => {
    if (step.kind !== 'file') return []
    const [command, next] = steps.slice(at + 1)
    const output = next?.kind === 'output' ? next.text : null
    return [{ name: step.name, source: step.text, command: command!.text, output }]
  })
}

/** Masks what earlier runs change: fencing tokens grow, and buckets stay drained. */
const withoutCarryOver = (output: string) =>
  output
    .trim()
    .replaceAll(/token \d+/g, 'token <n>')
    .replaceAll(/^admitted \d/gm, 'admitted <n>')
    .replaceAll(/ (?:admitted|denied)$/gm, ' <decision>')

for (const pages of [PAGES, PAGES.toReversed()]) {
  t.test(`each program runs twice: ${pages.join(', then ')}`, async (t) => {
    const { folder, env, adapt } = await createWorkspace()
    t.teardown(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }))
    const server = await startServer('leasehold serve', folder, env)
    t.teardown(() => kill(server))
    const terminal = new Terminal(folder, env)
    t.teardown(() => terminal.close())

    const programs = pages.flatMap(programsOf)
    t.equal(programs.length, 4)
    for (const { name, source, command, output } of programs) {
      writeFileSync(join(folder, name), adapt(source))
      for (const run of ['first', 'second']) {
        const result = await terminal.run(command)
        t.equal(result.code, 0, `${name}, ${run} run`, result)
        if (output !== null) t.equal(withoutCarryOver(result.output), withoutCarryOver(output))
        else {
          const dueTimes = result.output.match(/\S+Z$/gm) ?? []
          t.ok(dueTimes.length > 1, 'the schedule has run', result)
          t.same(dueTimes, [...new Set(dueTimes)], 'each due time ran once')
        }
      }
    }
  })
}
