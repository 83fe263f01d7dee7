import { readdirSync, readFileSync } from 'node:fs'
import { command } from '#server/cli/framework/command.js'
import t from '#tap'
import { commandSection, synopsis } from './commands.js'
import { fillRegions } from './markdown.js'
import { generatePages, referencePath } from './pages.js'

t.test('the reference pages match the code (to update them: npm run docs)', async (t) => {
  for (const { path, current, generated } of await generatePages()) t.equal(current, generated, path)
})

t.test('only regions are rewritten, and a missing or unknown region is an error', async (t) => {
  const page = (text: string) => `before\n<!-- generated: a -->\n${text}\n<!-- end generated -->\nafter\n`
  t.equal(fillRegions('page.md', page('old'), { a: 'new $&' }), page('new $&'))
  t.throws(() => fillRegions('page.md', page('old'), { a: '', b: '' }), /must have the generated regions a, b/)
  t.throws(() => fillRegions('page.md', page('old'), {}), /but has a/)
})

t.test('a synopsis has the required flags, before the nested command', async (t) => {
  const sample = command({
    name: 'try',
    summary: 'try a command',
    operands: [{ name: 'NAME' }],
    takesCommand: true,
    flags: {
      token: { type: 'integer', help: '' },
      mode: { type: 'string', choices: ['a', 'b'], help: '' },
      quiet: { type: 'boolean', help: '' },
    },
    required: ['token', 'mode'],
    run: async () => {},
  })
  t.equal(synopsis(sample), 'leasehold try NAME --token N --mode a|b -- CMD [ARG...]')
})

t.test("a command's section has its notes, and each flag's description and default", async (t) => {
  const sample = command({
    name: 'try',
    summary: 'try a command',
    notes: ['See "lease list --all".'],
    operands: [],
    flags: { count: { type: 'integer', default: 3, help: 'attempts, unless --once is set' } },
    run: async () => {},
  })
  t.same(commandSection(sample).split('\n\n').slice(1), [
    'Try a command.\nSee `lease list --all`.',
    '| flag | meaning |\n|---|---|\n| `--count N` | attempts, unless `--once` is set (default: `3`) |',
  ])
})

t.test('a shared flag is only named, unless the command changes it', async (t) => {
  const count = { type: 'integer', default: 3, help: 'attempts' } as const
  const sample = command({
    name: 'try',
    summary: 'try a command',
    operands: [{ name: 'NAME' }],
    flags: { a: count, b: { ...count, default: 4 }, c: { ...count, many: true } },
    run: async () => {},
  })
  const shared = { label: 'As elsewhere', flags: { a: count, b: count, c: count } }
  t.same(commandSection(sample, shared).split('\n\n').slice(1), [
    '`leasehold try NAME`',
    'Try a command.',
    'As elsewhere: `--a`.',
    '| flag | meaning |\n|---|---|\n| `--b N` | attempts (default: `4`) |\n| `--c N` | attempts; repeatable (default: `3`) |',
  ])
})

t.test('many notes become a list, in which a note can have several lines', async (t) => {
  const notes = ['One.', 'Two, which', 'continues.', 'Three.', 'Four.']
  const sample = command({ name: 'try', summary: 'try a command', notes, operands: [], flags: {}, run: async () => {} })
  t.same(commandSection(sample).split('\n\n').slice(1), [
    'Try a command.',
    '- One.\n- Two, which\n  continues.\n- Three.\n- Four.',
  ])
})

t.test('the server logs every event that log-events.md lists', async (t) => {
  const server = new URL('../../../server/', import.meta.url)
  const source = readdirSync(server, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !/^(?:dist|node_modules)\b/.test(path))
    .map((path) => readFileSync(new URL(path, server), 'utf8'))
    .join('\n')
  // The start of each logging call, and event names that are chosen before the call.
  const calls = source
    .match(/(?:\blog|\blogFor|\.warn|new ProgressLog)\(\s*[^{)]*|(?:const event =|began:|Event:) .*/g)!
    .join('\n')
  const firstCells = readFileSync(referencePath('log-events.md'), 'utf8').match(/^\| `[^|]*/gm)!
  const events = firstCells.flatMap((cell) => [...cell.matchAll(/`([^`]+)`/g)].map(([, event]) => event))
  t.ok(events.length >= 30, `${events.length} events`)
  t.same(
    events.filter((event) => !calls.includes(`'${event}'`)),
    [],
  )
})
