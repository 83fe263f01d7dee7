/** A data directory with text from an editor or an environment file is refused, unless it exists. */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { resolveSettings } from '@leasehold/server/cli'
import { commands } from '#server/cli/commands/index.js'
import { checkStrayText } from '#server/cli/framework/stray-text.js'
import t from '#tap'
import { inProcess, scratch } from '../../../support/process.js'

/** What each mistake makes of a path, and what the error calls it. */
const MISTAKES: readonly (readonly [RegExp, ...((path: string) => string)[]])[] = [
  [/carriage return/, (path) => `${path}\r`, (path) => `${path}/\r`, (path) => `${path}\r/n1`],
  [
    /invisible/,
    (path) => `\ufeff${path}`,
    (path) => `${path}\u200b`,
    (path) => `${path}\u200e`,
    (path) => `${path}\n`,
    (path) => `${path}\t`,
  ],
  [
    /a comment/,
    (path) => `${path} # on the SSD`,
    (path) => `${path} #SSD`,
    (path) => `${path} ; SSD`,
    (path) => `${path}# on the SSD`,
  ],
  [/quotes/, (path) => `"${path}"`, (path) => `'${path}'`, (path) => `“${path}”`, (path) => `"${path}"/n1`],
  [/a space/, (path) => ` ${path}`, (path) => `${path} `, (path) => `${path}\u00a0`],
  [/another variable/, (path) => `${path}LEASEHOLD_BOOTSTRAP=never`],
  [/punctuation/, (path) => `=${path}`, (path) => `${path};`, (path) => `${path},`, (path) => `${path} \\`],
  [
    /not expanded/,
    (path) => `~/${path}`,
    (path) => `~ann/${path}`,
    (path) => `%S/${path}`,
    (path) => `${path}-$ENV`,
    (path) => `$STATE/${path}`,
    (path) => `${path}-$\{HOSTNAME}`,
  ],
]

t.test('each mistake is named, in a relative and an absolute path', async (t) => {
  const existing = join(scratch(t), 'state')
  mkdirSync(existing)
  for (const [description, ...mistakes] of MISTAKES)
    for (const mistake of mistakes)
      for (const path of ['state', './state', existing].map(mistake))
        t.match(checkStrayText(path), description, JSON.stringify(path))
  t.match(checkStrayText(`${existing}#SSD`), /a comment/, 'as systemd passes on a comment after quotes')
  t.match(checkStrayText('\ufeffstate'), /: "\\ufeffstate"\./, 'the character is visible in the error')
})

t.test('ordinary names pass, and so does any part that exists', async (t) => {
  const ordinary = ['.', '-', '/', '', 'my data', 'run #2', 'a#b', "ann's data", 'données', 'a=b,c', 'data~', 'C$']
  for (const path of [...ordinary, 'https://issuer.test/keys?v=1#a', 'C:\\data'])
    t.equal(checkStrayText(path), null, path)
  for (const name of ['state # on the SSD', '"state"', 'state\r', '$STATE']) {
    const directory = join(scratch(t), name)
    mkdirSync(directory)
    t.same([checkStrayText(directory), checkStrayText(join(directory, 'new/n1'))], [null, null], name)
  }
})

t.test('serve and restore create nothing, whatever the source of the value', async (t) => {
  const folder = scratch(t)
  const [data, config] = [join(folder, 'state\r'), join(folder, 'config.json')]
  writeFileSync(config, JSON.stringify({ data }))
  for (const [argv, env, label] of [
    [['serve'], { LEASEHOLD_DATA: data }, 'LEASEHOLD_DATA'],
    [['serve', '--data', data], {}, '--data'],
    [['serve', '--config', config], {}, '"data" in .*'],
    [['restore', config], { LEASEHOLD_DATA: data }, 'LEASEHOLD_DATA'],
  ] as const)
    t.match(await inProcess([...argv], env), { code: 2, err: new RegExp(`^leasehold: ${label} contains a carriage`) })
  t.same(readdirSync(folder), ['config.json'])
  const overridden = await inProcess(['restore', config, '--data', join(folder, 'new')], { LEASEHOLD_DATA: data })
  t.notMatch(overridden.err, /carriage return/, 'an overridden path is not used, and so does no harm')
})

t.test('a file may have any name, and other text gets a warning', async (t) => {
  const resolve = (name: string, argv: string[], env = {}) =>
    resolveSettings(commands.find((command) => command.name === name)!, argv, env)
  for (const file of ['b-$(date).bak', 'before #PROJ-12.bak', 'nightly.bak\r'])
    t.match(resolve('backup', [file]), { operands: [file], warnings: [] })
  const jwt = { LEASEHOLD_JWT_KEYS: 'keys.json', LEASEHOLD_JWT_ISSUER: '"issuer"', LEASEHOLD_JWT_AUDIENCE: 'api\r' }
  t.match(resolve('serve', [], jwt).warnings, [
    /^warning: LEASEHOLD_JWT_ISSUER seems to contain quotes/,
    /^warning: LEASEHOLD_JWT_AUDIENCE seems to contain a carriage return/,
  ])
  t.notMatch(checkStrayText('-----BEGIN PRIVATE KEY-----\nabc\n'), /abc/, 'a secret is not printed')
})
