import { parseOptions, UsageError } from '#bench/options.js'
import t from '#tap'

const parse = (...argv: string[]) => parseOptions(argv, ['lease', 'check', 'features', 'fairness'])
function problems(...argv: string[]): string {
  try {
    parse(...argv)
  } catch (error) {
    if (error instanceof UsageError) return error.message
    throw error
  }
  return ''
}

t.test('parses flags, and uses defaults for those omitted', async (t) => {
  t.match(parse('lease'), {
    scenario: 'lease',
    seconds: 5,
    repeats: undefined,
    members: undefined,
    assert: false,
    shrink: 1,
  })
  t.match(parse('check', '--seconds', '2.5', '--repeats=1', '--json', 'x.json', '--members', '1', '--assert'), {
    scenario: 'check',
    seconds: 2.5,
    repeats: 1,
    members: 1,
    json: 'x.json',
    assert: true,
  })
  t.match(parse('lease', '--count', '200000'), { count: 200_000 })
  t.match(parse('features', '--only', 'locks.*CLI'), { only: /locks.*CLI/ })
  t.match(parse('fairness', '--only', 'HTTP'), { only: /HTTP/ })
  t.equal(parse('--help'), null)
})

t.test('all usage errors are reported at once', async (t) => {
  t.match(problems(), /SCENARIO is missing/)
  const all = problems('leese', '--seconds', '0', '--repeats', '1.5', '--members', '2', '--verbose', '--json')
  for (const part of ['leese', '--seconds', '--repeats', 'expects 1 or 3', '--verbose', '--json: needs a value'])
    t.ok(all.includes(part), `${part}: ${all}`)
  t.match(problems('features', '--only', '('), /--only: expects a regular expression/)
  t.match(problems('lease', '--only', 'a'), /--only: needs the scenario/)
  t.match(problems('lease', 'check'), /one scenario at a time/)
  t.match(problems('lease', '--seconds', '1e9'), /--seconds/)
  t.match(problems('lease', '--seconds', '-1'), /--seconds/)
})

t.test('--publish and --render take no scenario, and only the flags that apply to them', async (t) => {
  t.same(parse('--publish'), {
    measure: true,
    resume: false,
    seconds: undefined,
    shrink: 1,
    skipPeers: false,
    json: undefined,
  })
  t.match(parse('--publish', '--skip-peers'), { skipPeers: true })
  t.match(parse('--render', '--json', 'x.json'), { measure: false, json: 'x.json' })
  t.match(problems('--publish', 'lease'), /--publish: cannot be combined with lease/)
  t.match(problems('--publish', '--render'), /cannot be combined with --render/)
  t.match(problems('--render', '--seconds', '1'), /cannot be combined with --seconds/)
  t.match(parse('--publish', '--resume'), { resume: true })
  t.equal(problems('lease', '--resume'), '--resume: needs --publish')
  t.match(problems('--publish=yes'), /takes no value/)
})

t.test('--compare takes exactly two files', async (t) => {
  t.strictSame(parse('--compare', 'a.json', 'b.json'), { compare: ['a.json', 'b.json'] })
  t.equal(problems('--compare', 'a.json'), '--compare: expects two files, got 1')
  t.equal(problems('--compare', 'a', 'b', '--shrink', '2'), '--compare: cannot be combined with --shrink')
})
