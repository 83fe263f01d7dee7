import { readFileSync } from 'node:fs'
import { LIMITS } from '@leasehold/protocol'
import { HTTP_LIMITS } from '#server/api/http/limits.js'
import t from '#tap'

const read = (path: string): string => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
const page = read('protocol/spec/writing-a-client.md')

t.test('the table of responses agrees with the vectors', async (t) => {
  const { responses } = JSON.parse(read('protocol/vectors/retries.json')) as {
    responses: { code: string | null; action: string; executed: string }[]
  }
  const rows = [...page.matchAll(/^\| (.*) \| (no|unknown) \| (Fail over|Retry|Fail)\b/gm)]
  for (const { code, action, executed } of responses.filter(({ code }) => code !== 'STILL_WAITING')) {
    const row = rows.find(([, response]) => response!.includes(code === null ? 'None in time' : `\`${code}\``))
    if (row === undefined) t.equal(action, 'fail', `${code} is among the other errors`)
    else t.strictSame([row[2], row[3]!.toLowerCase().replace(' ', '')], [executed, action], `${code}`)
  }
})

t.test("the idle timeout is the members'", async (t) => {
  t.equal(Number(/members close it\s+after (\d+) s/.exec(page)?.[1]) * 1000, HTTP_LIMITS.keepAliveMs)
})

t.test('cancels are retried for as long as the cluster remembers a take', async (t) => {
  t.equal(Number(/Send cancels .* for up to (\d+) minutes/.exec(page)?.[1]) * 60_000, LIMITS.retentionMs)
})
