/** The tests of packed packages that the gate omits: the internal packages, and the second copy of the library. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { containing } from '#tap'
import { assertInstallWorks, run, serve } from './fixture.js'
import { evaluate, install, LOADERS, testExports, testLibrary } from './package-tests.js'

const all = await install('.')
const client = await install('client')
const server = await install('server')
const protocol = await install('protocol')

for (const installed of [server, protocol]) testExports(installed, ['await import'])
testLibrary(client)

for (const { name, folder } of [all, client])
  for (const load of LOADERS)
    t.test(`${name} (${load}): the embedded server's stack traces are readable`, async (t) => {
      const program = `
        const { TestMember } = ${load}('${name}/testing')
        const missingDisk = null
        return TestMember.start(missingDisk).catch((error) => error.stack)`
      t.match(await evaluate(folder, program), /at (async )?openStore \(.*\.js:\d+:\d\d?\)/)
      t.match(
        await evaluate(folder, program, '--enable-source-maps'),
        /at (async )?openStore \(.*server\/storage\/[\w/-]+\.ts:\d+/,
      )
    })

for (const [{ name, version, folder, home }, bin] of [
  [all, 'dist/cli/main.js'],
  [server, 'bin/leasehold.mjs'],
] as const)
  t.test(`${name}: the command serves, and has its dependencies' licenses`, async (t) => {
    const command = join(home, bin)
    t.match(await run(folder, process.execPath, command, '--version'), containing(version))
    const member = await serve(t, folder, process.execPath, command)
    for (const path of ['console/main.js', 'openapi.json', 'metrics'])
      t.equal((await fetch(`${member.url}/${path}`)).status, 200, path)
    await assertInstallWorks(t, all.folder, 'leasehold', member)
    t.match(readFileSync(join(home, 'dist/cli/licenses.txt'), 'utf8'), /^fastify .*\n\nMIT License/m)
  })
