/** `quota set` and `pool set` warn about what they drop. The command that they print is run through a real shell. */
import { deepStrictEqual } from 'node:assert'
import { execFileSync } from 'node:child_process'
import { statedSpec } from '@leasehold/protocol'
import t from '#tap'
import fc from '../../../support/fast-check.js'
import { applyCluster, pool, quotaSets } from '../support/apply-cluster.js'

const { run, ok, put, env, enableAuthentication } = await applyCluster(t)
await enableAuthentication()

/** Runs the command in a warning, if there is one. */
async function restore(warning: string): Promise<void> {
  const [line] = /^ {4}leasehold .*$/m.exec(warning) ?? []
  if (line === undefined) return
  const script = `leasehold() { printf '%s\\0' "$@"; }\n${line}`
  const [group, ...words] = execFileSync('bash', ['-c', script], { encoding: 'utf8' }).split('\0').slice(0, -1)
  await ok(group!, ...words)
}

/** The order of limits has no meaning. */
const exported = async (): Promise<unknown> =>
  JSON.parse(await ok('export --json'), (_key, value) => (Array.isArray(value) ? value.sort() : value))

/** A `set` and its printed command must have the effect of an update, or none if the update is invalid. A `set` that is refused changes nothing. */
async function checkRestore(noun: string, name: string, spec: object, flags: string): Promise<void> {
  const reset = () => put(`/v1/${noun}s/${encodeURIComponent(name)}`, spec)
  const remove = () => ok(`${noun} delete ${noun === 'quota' ? '--erase-usage --' : '--'}`, name)
  await reset()
  const before = await exported()
  await run(`${noun} update ${flags} --`, name)
  const expected = await exported()
  await remove()
  await reset()
  const { code, err } = await run(`${noun} set ${flags} --`, name)
  const isRefused = /Nothing was changed|only a rate|the command omits|would not limit keys that have an override/.test(
    err,
  )
  deepStrictEqual(code, Number(isRefused), err)
  await restore(err)
  deepStrictEqual(await exported(), isRefused ? before : expected, err)
  await remove()
}

t.test('raising a rate with set warns, and the printed command repairs the quota', async (t) => {
  t.equal((await run('quota set api --per-key --rate 60/m:10 --plan pro=600/m')).err, '')
  await ok('quota key api acme --plan pro')
  await ok('quota update api --when-unavailable allow')
  const { code, err } = await run('quota set api --per-key --rate 120/m --json')
  const warning = `changed:
    rate: 60/m:10 -> 120/m
    whenUnavailable: allow -> deny
kept the plan pro
leasehold: warning: "quota set" resets omitted settings of api, and dropped these:
    rate: 120/m:10 -> 120/m
    whenUnavailable: allow -> deny
To restore them, run:
    leasehold quota update api --rate 120/m:10 --when-unavailable allow --url ${env.LEASEHOLD_URL}
`
  t.same([code, err], [0, warning])
  await restore(err)
  t.match(await ok('quota take api --key acme'), /of 600 left/)
  t.notMatch(
    (await run('quota set api --per-key --rate 9/m:9 --when-unavailable deny --plan pro=7/m')).err,
    /warning/,
    'named changes are not dropped',
  )
})

await ok('quota set org --rate 1000000000/ms')

t.test('generated quotas are restored', async () => {
  const flags = fc.constantFrom(
    '--rate 7/s',
    '--rate 7/m:3 --rate 8/h --rate 9/d --weight 1 --shadow',
    '--per-key --rate 7/s --burst 2 --plan on=1/s --plan y=none --plan-allowance y=1/day',
    '--per-key --allowance 1/day --time-zone Asia/Tokyo --key=-k=org',
  )
  // A deleted quota keeps its old buckets, which limit further changes under its name.
  let count = 0
  const property = fc.property(quotaSets(), flags, async (specs, line) => {
    for (const [name, spec] of specs) {
      const keys = spec.keys.filter(([key]) => !key.includes('\0')).map(([key]) => [key, 'org'])
      const linked = { ...statedSpec(spec), keys, parent: spec.parent && 'org' }
      await checkRestore('quota', `${name}${count++}`, linked, spec.perKey ? `${line} --per-key` : line)
    }
  })
  await fc.assert(property, { numRuns: 60, endOnFailure: true })
})

t.test('generated pools are restored', async (t) => {
  const flags = fc.constantFrom('--forget 1m', '--class isolated', '--class stateless', '--sized-tenants-max 3')
  await fc.assert(
    fc.property(pool, flags, (spec, line) => checkRestore('pool', 'web', spec, line)),
    { numRuns: 100 },
  )
  for (const size of [6, 2])
    t.notMatch((await run(`pool set web --class isolated --shard-size ${size}`)).err, /warning/)
})

t.test('keys survive the shell, or are left out with a warning', async (t) => {
  const spec = (...keys: string[]) => ({
    perKey: true,
    bandwidths: [{ tokens: 1, perMs: 1_000 }],
    keys: keys.map((key) => [key, 'org']),
  })
  const keys = [
    '$(echo a)',
    '`echo a`',
    "'\n\\1",
    '-json',
    '=a',
    '~',
    '*',
    '{a,b}',
    '!!',
    '\x1b[0m😀',
    'a.rate',
    '\u202e',
  ]
  await checkRestore('quota', '-json', spec(...keys), '--per-key --rate 2/s')
  await put('/v1/quotas/q', spec('\0', `lh_${'a'.repeat(43)}`, 'k'))
  const { err } = await run('quota set q --per-key --rate 1/s')
  t.match(err, /update q --key k=org --url \S+\nRestore 2 keys with a NUL or a credential/)
})
