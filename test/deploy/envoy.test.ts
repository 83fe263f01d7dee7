/** Keeps the copies of parts of envoy.yaml equal to that file, which the soak runs. */
import t from '#tap'
import { blocksOf } from '../tour/blocks.js'
import { GUIDE, read, SHIPPED, section } from './envoy.js'

/** Whether `whole` has these lines, at any depth. */
const hasLines = (whole: string, lines: string): boolean =>
  Array.from({ length: 32 }, (_, depth) => lines.replaceAll('\n', `\n${' '.repeat(depth)}`)).some((indented) =>
    whole.includes(`${indented}\n`),
  )

t.test("the guide's recipes are in the shipped file", async (t) => {
  const recipes = blocksOf(read(GUIDE)).filter(({ language, text }) => language === 'yaml' && !text.includes('authz'))
  t.equal(recipes.length, 4)
  for (const { text, line } of recipes) t.ok(hasLines(SHIPPED, text), `line ${line}`)
})

t.test("Istio's filter and cluster have the same settings", async (t) => {
  for (const pattern of [/domain: api.*?max_attempts[^\n]*/s, /health_checks:.*\}/s])
    t.ok(hasLines(read('deploy/gateways/istio.yaml'), section(pattern).replaceAll('\n    ', '\n')), String(pattern))
})
