/** docs/cli.md must contain the current help of every command, with the shared client flags listed only once. */
import { readFileSync } from 'node:fs'
import { commandHelp, commands, overview } from '@leasehold/server/cli'
import t from 'tap'
import { clientFlags } from '#server/cli/flags/client.js'

const page = readFileSync(new URL('../../../../docs/cli.md', import.meta.url), 'utf8')

type Command = (typeof commands)[number]

const SHARED = Object.entries(clientFlags)
const sharedFlags = ({ flags }: Command) => SHARED.filter(([name, flag]) => flags[name] === flag).map(([name]) => name)

/** The help as the page shows it: without the shared flags. */
function documentedHelp(command: Command): string {
  const shared = sharedFlags(command)
  const flags = Object.entries(command.flags).filter(([name]) => !shared.includes(name))
  return commandHelp({ ...command, flags: Object.fromEntries(flags) })
}

t.test('docs/cli.md shows every help text word for word', async (t) => {
  t.ok(page.includes(`\`\`\`text\n${overview(commands)}\`\`\``), 'the overview')
  for (const command of commands) t.ok(page.includes(`\`\`\`text\n${documentedHelp(command)}\`\`\``), command.name)
})

t.test('the shared flags are listed once, and only run takes a subset of them', async (t) => {
  const [status] = commands.filter(({ name }) => name === 'status')
  const flags = commandHelp(status!).split('\n\n').at(-1)!
  t.equal(page.split(`\`\`\`text\n${flags}\`\`\``).length, 2, flags)
  const few = commands.filter((command) => ![0, SHARED.length].includes(sharedFlags(command).length))
  t.same(Object.fromEntries(few.map((command) => [command.name, sharedFlags(command)])), {
    run: ['url', 'client', 'credential-file', 'ca', 'cert', 'cert-key'],
  })
})

t.test('every environment variable that a command reads is documented', async (t) => {
  for (const command of commands) {
    for (const { env } of Object.values(command.flags)) if (env !== undefined) t.ok(page.includes(env), env)
  }
})
