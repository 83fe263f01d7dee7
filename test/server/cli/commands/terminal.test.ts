/** User-supplied text cannot inject control characters or lines into the output, and no flag is dropped silently. */
import { withoutSecrets } from '@leasehold/protocol'
import { keyText, printableOutput } from '#server/cli/io/output.js'
import { prettyLogLine } from '#server/cli/process/pretty-log.js'
import t from '#tap'
import { inProcess } from '../../../support/process.js'
import { AccessFixture, QUOTA } from '../../api/access/fixture.js'

const HOSTILE = 'a\nforged\r\x1b[31m\x07\x7f\x9b\u2028\u202ez'
const UNSAFE = /(?!\n)[\p{Cc}\u2028\u202e]|^forged/mu

t.test('every command escapes user text, in tables, in JSON and in errors', async (t) => {
  const world = await AccessFixture.withAuth(t)
  const run = (...words: string[]) => inProcess(words, { LEASEHOLD_URL: world.url, LEASEHOLD_CREDENTIAL: world.admin })
  // Keys and tenants cannot contain ASCII control characters.
  const key = 'a\x9b\u2028\u202ez'
  await world.asAdmin('PUT /v1/leases/a', { holder: 'h', ttlMs: 600_000, meta: HOSTILE })
  await world.asAdmin('PUT /v1/quotas/plain', QUOTA)
  await world.asAdmin('PUT /v1/quotas/q', { ...QUOTA, perKey: true, keys: [[key, 'plain']] })
  await world.asAdmin('PUT /v1/pools/p', { shardSize: 1 })
  const commands: [code: number, ...words: string[]][] = [
    [0, 'lease', 'get', 'a'],
    [0, 'lease', 'list'],
    [1, 'lease', 'acquire', 'a', '--ttl', '1m'],
    [0, 'quota', 'get', 'q'],
    [0, 'quota', 'list', '--all'],
    [1, 'quota', 'set', 'q', '--rate', '1/s', '--per-key', '--key', `${key}=missing`],
    [0, 'pool', 'shard', 'p', key, '--free'],
    [2, 'lease', 'get', 'a', HOSTILE],
    [2, 'lease', 'get', 'a', `--${HOSTILE}`],
  ]
  for (const [code, ...words] of commands)
    for (const format of [[], ['--json']]) {
      const outcome = await run(...words, ...format)
      t.equal(outcome.code, code, [...words.slice(0, 2), ...format].join(' '))
      t.notMatch(outcome.out + outcome.err, UNSAFE)
    }
  t.equal(JSON.parse((await run('lease', 'get', 'a', '--json')).out).meta, HOSTILE, 'JSON keeps its meaning')
})

t.test('the text log has one line per event, and our own styles survive', async (t) => {
  const line = (reason: string) =>
    prettyLogLine(JSON.stringify({ time: '', level: 'warn', event: 'e', reason, all: [reason] }))
  t.notMatch(line(HOSTILE), UNSAFE)
  t.notMatch(withoutSecrets(line(`\nlh_${'k'.repeat(43)}`)), /lh_/, 'a key after an escape is still redacted')
  t.equal(printableOutput('\x1b[1mNAME\x1b[22m\té\x1b[2J\n', true), '\x1b[1mNAME\x1b[22m\té\\u001b[2J\n')
})

t.test('a single-valued flag given twice takes the last value, with a warning', async (t) => {
  const world = await AccessFixture.withAuth(t)
  t.match(await world.cli('quota set q --rate 1/s --rate 9/h --burst 1 --burst 2 --json'), {
    code: 0,
    out: /"burst":2/,
    err: /^leasehold: --burst takes one value: using "2" and ignoring "1"\n$/,
  })
  t.match(await world.cli('quota get q --json --json=false'), { code: 0, err: /--json takes one value/ })
  t.match(await world.cli('quota get q --json --json'), { code: 0, err: /^$/ })
})

t.test('a key is printed as it is typed, except for characters that cannot be seen', async (t) => {
  for (const key of ['Müller/1', 'Mu\u0308ller', 'हिन्दी', '日本', '😀']) {
    t.equal(keyText(key), key)
    t.equal(keyText(`py ${key}`), `"py ${key}"`)
  }
  for (const hex of ['7f', '85', 'a0', 'ad', '200b', '200d', '2028', '202e', '2066', '2800', '3164', 'fe0f', 'e0041'])
    t.equal(keyText(`ü${String.fromCodePoint(Number.parseInt(hex, 16))}`), `"ü\\u{${hex}}"`)
  t.strictSame(['', 'ü\n', '\u0308a', 'a \u0308'].map(keyText), ['""', '"ü\\n"', '"\\u{308}a"', '"a \\u{308}"'])
})
