/** The CLI shows the takes that wait in the shipped client, against an in-memory member. */
import { createClient } from '@leasehold/client'
import t from '#tap'
import { HANG_MS, waitFor } from '../../../support/until.js'
import { applyCluster } from '../support/apply-cluster.js'

const { run, ok, env } = await applyCluster(t)
const client = createClient({ endpoints: [env.LEASEHOLD_URL!], timeout: HANG_MS })
t.teardown(() => client.close())

/** The lines of stdout and stderr, without durations, rates and alignment. */
async function shown(line: string): Promise<string[]> {
  const { out, err } = await run(`quota ${line}`)
  const text = (out + err).replaceAll(/[\d.]+ (?:ms|s|min|h)\b/g, 'TIME').replaceAll(/\d+\.\d/g, 'RATE')
  return text.replaceAll(/ +/g, ' ').trimEnd().split('\n')
}

const json = async (line: string) => JSON.parse(await ok(`quota ${line} --json`))

t.test('nothing is added while no take waits', async (t) => {
  await ok('quota set partner --rate 1/d --initial 0')
  await ok('quota set crawl --per-key --rate 1/d')
  for (const key of ['host', 'idle']) await ok('quota take crawl --key', key)
  t.strictSame(await shown('list --order waiting'), ['no take is waiting'])
  for (const line of ['get partner', 'get partner --json', 'top crawl', 'key crawl host', 'key crawl host --json'])
    t.notMatch((await shown(line)).join(), /wait/i, line)
  t.match(await run('quota list --order waiting --all'), { code: 2, err: /--order waiting cannot be combined/ })
})

t.test('list, get, top and key show waiting takes after their other columns and fields', async (t) => {
  const forever = { timeout: Infinity }
  const takes = [1, 2, 3].map(() => client.quota('partner').take(1, forever))
  void Promise.allSettled([...takes, client.quota('crawl').take(1, { key: 'host', ...forever })])
  await waitFor('all takes are reported', async () => {
    const [shared, perKey] = [await json('get partner'), await json('key crawl host')]
    return shared.waiting?.takes === 3 && perKey.waiting?.takes === 1 && (await json('get crawl')).waiting?.takes === 1
  })
  t.equal(await ok('quota list --order denied'), '')
  t.strictSame((await shown('list --order waiting')).sort(), [
    'NAME DENIED WOULD-DENY ADMITTED LIMIT KIND WAITING WAITED',
    'crawl 0 0 2 1/d per key 1 TIME',
    'partner 0 0 0 1/d - 3 TIME',
  ])
  t.equal((await shown('get partner')).at(-1), 'waiting 3 takes, the longest for TIME')
  t.strictSame(await shown('key crawl host'), ['0 of 1 left, full in TIME; waiting: 1 take, for TIME'])
  t.strictSame(await shown('key crawl idle'), ['0 of 1 left, full in TIME'])
  t.strictSame(await shown('top crawl --order waiting'), [
    'RATE/S MARGIN DENIED WOULD-DENY PLAN KEY WAITING WAITED',
    'RATE RATE 0 0 - host 1 TIME',
    'all keys together: RATE/s; 2 admitted and 0 denied in the last 5 minutes',
    'waiting: 1 take, for TIME',
  ])
  t.match((await shown('top crawl')).join('\n'), /^RATE RATE 0 0 - idle 0 -$/m)
  t.equal(
    (await shown('top crawl --order denied')).at(-1),
    'waiting: 1 take, for TIME; list their keys with --order waiting',
  )
})
