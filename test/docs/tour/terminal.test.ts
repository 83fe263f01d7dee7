/** The shell that runs documentation examples: output, exit codes, and blocks that never finish. */
import { tmpdir } from 'node:os'
import t from '#tap'
import { waitFor } from '../../support/until.js'
import { Terminal } from './terminal.js'

const terminal = () => new Terminal(tmpdir(), process.env)

t.test('blocks run in one shell, each with its own output and code', async (t) => {
  const shell = terminal()
  t.teardown(() => shell.close())
  t.same(await shell.run('word=hello\necho "$word" >&2'), { output: 'hello\n', code: 0 })
  t.same(await shell.run('echo "$word again"; false'), { output: 'hello again\n', code: 1 })
})

t.test('a block that times out is reported with its output, and is killed when the terminal closes', async (t) => {
  const shell = terminal()
  const { output } = await shell.run('echo $$')
  await t.rejects(shell.run('echo begun; until false; do sleep 0.1; done', 1), /of:\necho begun/)
  await waitFor('a timeout reports the output', () =>
    shell.run('', 1).catch(({ message }) => /printed so far: begun/.test(message)),
  )
  await shell.close()
  await shell.close()
  t.throws(() => process.kill(Number(output), 0), { code: 'ESRCH' })
})

t.test('a shell that exits in the middle of a block is reported', async (t) => {
  const shell = terminal()
  t.teardown(() => shell.close())
  await t.rejects(shell.run('echo bye; exit 3'), /the shell ended: bye/)
})
