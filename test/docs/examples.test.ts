/** The manual's programs write durations as strings, because a number means another unit in each client, and use `rates`. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { blocksOf } from './tour/blocks.js'
import { manualPages, ROOT } from './tour/pages.js'

/** The duration options of both clients. The patterns below match both `renewFor` and `renew_for`. */
const DURATIONS = `at_least attempt_timeout drain drain_timeout duration expect_every forget grace health_timeout lock_delay
  lookback max_age max_stale pause pause_max renew_for retry_delay settle timeout ttl wait`
const OPTION = DURATIONS.split(/\s+/).join('|').replaceAll('_', '_?')

const MISTAKES: readonly RegExp[] = [
  /(?<![.\w])bandwidths\s*[:=,}]/,
  // The timeouts of HTTPX accept only numbers.
  new RegExp(String.raw`(?<!httpx\.\w+\([^)]*)\b(?:${OPTION})\s*[:=]\s*\.?\d`, 'i'),
  /\.(?:pause\(|block\([^,]+,)\s*\.?\d/,
]

const isMistake = (row: string): boolean => MISTAKES.some((mistake) => mistake.test(row))

/** Returns the offending lines of a page, each after its line number. */
function mistakesIn(markdown: string): string[] {
  return blocksOf(markdown)
    .filter(({ language }) => ['js', 'ts', 'python'].includes(language))
    .flatMap(({ text, line }) => text.split('\n').map((row, at) => `${line + 1 + at}: ${row}`))
    .filter(isMistake)
}

t.test('the examples write durations as strings, and use rates', async (t) => {
  const pages = [...manualPages(), 'python/README.md'].filter((page) => !page.startsWith('protocol/spec/'))
  for (const page of pages) t.same(mistakesIn(readFileSync(join(ROOT, page), 'utf8')), [], page)
  for (const name of readdirSync(join(ROOT, 'examples')).filter((one) => one.endsWith('.mjs'))) {
    const rows = readFileSync(join(ROOT, 'examples', name), 'utf8').split('\n')
    t.same(rows.filter(isMistake), [], `examples/${name}`)
  }
})

t.test('mistakes are found, and other numbers are not', async (t) => {
  const check = (language: string, code: string) => mistakesIn(`\`\`\`${language}\n${code}\n\`\`\``)
  for (const [language, code] of [
    ['js', "client.setQuota('api', { bandwidths: ['5/s'] })"],
    ['js program', "client.withLease('a', { ttl: '5s', renewFor: 60_000 }, work)"],
    ['ts', "quota.block('acme', 900)"],
    ['python', 'client.lease("a", renew_for=60)'],
    ['python', 'reservation.settle(used, timeout=0.5)'],
    ['python', 'quota.pause(30)'],
  ] as const)
    t.same(check(language, code), [`2: ${code}`])
  for (const [language, code] of [
    ['js', "client.acquire('a', { ttl: '5s', wait: Infinity, slots: 2 })"],
    ['js', "client.setPool('a', { settleMs: 0 })"],
    ['js', 'console.log(spec.bandwidths, 1)'],
    ['python', 'httpx.get(url, timeout=30)'],
    ['yaml', 'timeout: 1s'],
  ] as const)
    t.same(check(language, code), [], code)
})
