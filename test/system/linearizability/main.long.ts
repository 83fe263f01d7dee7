import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import t, { type Test } from '#tap'
import { blocksOf } from '../../docs/tour/blocks.js'
import { scratch } from '../../support/process.js'
import { seededDraw } from '../../support/random.js'
import { randomRegisterRequest, referenceRegister, simulateHistory } from './generate.js'

const MAIN = fileURLToPath(new URL('./main.js', import.meta.url))
const PAGE = fileURLToPath(new URL('../../../system/linearizability/README.md', import.meta.url))

/** Runs the checker on `history`, or on a missing file if it is null. */
async function run(t: Test, args: string[], history: string | null) {
  const folder = scratch(t)
  const file = join(folder, 'history.jsonl')
  if (history !== null) writeFileSync(file, history)
  const { status, stdout, stderr } = spawnSync(process.execPath, [MAIN, ...args, file], { encoding: 'utf8' })
  return { status, stdout, stderr }
}
t.test('the example in the documentation prints the documented output', async (t) => {
  const [history, , output] = blocksOf(readFileSync(PAGE, 'utf8'))
  const { status, stdout } = await run(t, ['--model', 'register'], history!.text)
  const normalize = (text: string) => text.replace(/, \d+ steps, [\d.]+ s$/m, ', N steps, N s').trim()
  t.equal(normalize(`${stdout}exit code ${status}`), normalize(output!.text))
})

t.test('verdicts and exit codes: 0, 1, 2, 3', async (t) => {
  const good = '{"type":"invoke","process":0,"f":"read"}\n{"type":"ok","process":0,"f":"read"}\n'
  const fine = await run(t, ['--model', 'register'], good)
  t.equal(fine.status, 0)
  t.match(fine.stdout, /\nlinearizable\n$/)
  const bad = await run(t, ['--model', 'register'], `${good}x\n${good}{"type":"ok","process":0,"f":"read"}`)
  t.equal(bad.status, 2)
  t.equal(bad.stdout, 'bad input\n', 'the last line of the output is the verdict')
  t.match(bad.stderr, /^line 3: not JSON\nline 6: ok of process 0, which has no open call\nbad input: 2 errors\n$/)
  const many = Array.from({ length: 40 }, (_, i) => `{"type":"invoke","process":${i},"f":"write","value":${i}}\n`)
  const ends = many.map((line) => line.replace('invoke', 'ok'))
  const wrong = '{"type":"invoke","process":0,"f":"read"}\n{"type":"ok","process":0,"f":"read","value":"x"}\n'
  const hard = await run(t, ['--model', 'register', '--steps', '20000'], [...many, ...ends, wrong].join(''))
  t.equal(hard.status, 3)
  t.match(hard.stdout, /\nunknown\n$/)
})

t.test('detects a stale read of a number that a double would round', async (t) => {
  const [old, fresh] = ['9007199254740992', '9007199254740993']
  const lines = [`"write","value":${old}`, `"write","value":${fresh}`, '"read"'].flatMap((f, at) => [
    `{"type":"invoke","process":0,"f":${f}}`,
    `{"type":"ok","process":0,"f":${at < 2 ? '"write"' : `"read","value":${old}`}}`,
  ])
  const { status, stdout } = await run(t, ['--model', 'register'], `\ufeff${lines.join('\n')}`)
  t.equal(status, 1)
  t.match(stdout, /the state is 9007199254740993 and process 0 reads 9007199254740992\n/)
})

t.test('invalid flags, an empty file and a missing file are bad input', async (t) => {
  for (const args of [[], ['--model', 'queue'], ['--model', 'register', '--steps', '0'], ['--what'], ['--model']]) {
    const { status, stderr } = await run(t, args, '')
    t.equal(status, 2, args.join(' '))
    t.match(stderr, /usage: /)
  }
  t.match(await run(t, ['--model', 'register'], ''), { status: 2, stderr: /the history is empty/ })
  t.match(await run(t, ['--model', 'register'], null), { status: 2, stderr: /ENOENT/ })
})

t.test('checks 10,000 operations on 100 keys', async (t) => {
  const lines: { at: number; text: string }[] = []
  for (let key = 0; key < 100; key++) {
    const raw = simulateHistory(
      referenceRegister(),
      randomRegisterRequest,
      { operations: 100, processes: 4, unknownShare: 0.02 },
      seededDraw(key),
    )
    for (const { f, input, output, process, calledAt, endedAt } of raw) {
      const common = { process: `${key}/${process}`, f }
      lines.push({ at: calledAt, text: JSON.stringify({ type: 'invoke', ...common, key, value: input }) })
      if (output !== null) lines.push({ at: endedAt, text: JSON.stringify({ type: 'ok', ...common, ...output }) })
    }
  }
  lines.sort((a, b) => a.at - b.at)
  const { status, stdout } = await run(t, ['--model', 'register'], lines.map(({ text }) => text).join('\n'))
  t.equal(status, 0)
  t.match(stdout, /^10000 operations/)
  t.comment(stdout)
})
