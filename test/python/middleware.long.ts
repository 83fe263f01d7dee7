/** The Python and Node.js middleware send the same statuses, headers and bodies. Each has its own quotas. */
import { text } from 'node:stream/consumers'
import { createClient } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import t from '#tap'
import { scratch, serving } from '../support/process.js'
import { HANG_MS } from '../support/until.js'
import { pythonMissing, startPython } from './python.js'

interface Answer {
  readonly status: number
  readonly headers: Record<string, string>
  readonly body: string
}

const DAY_MS = 86_400_000
/** The quota, the key, the cost, and the expected status. */
const REQUESTS = [
  ['keyed', 'a', 1, 200],
  ['keyed', 'a', 1, 200],
  ['keyed', 'a', 1, 429],
  ['keyed', 'a', 0, 200],
  ['keyed', 'b', 3, 429],
  ['keyed', 'blocked', 1, 429],
  ['keyed', '', 1, 400],
  ['shadow', 'a', 2, 200],
  ['shadow', 'a', 2, 200],
  ['paused', 'a', 1, 429],
  ['missing', 'a', 1, 503],
  ['shared', null, 2, 200],
  ['shared', null, 2, 429],
] as const

/** Removes the prefix of the quota's name, and rounds times to hours, because the two run at different moments. */
function normalize({ status, headers, body }: Answer): unknown {
  const document: unknown = status === 200 ? body : JSON.parse(body)
  const json = JSON.stringify({ status, headers, document })
    .replace(/\b(node|python)-/g, '')
    .replace(/(;t=|"retry-after":")(\d{4,})/g, (_, field, seconds) => `${field}${Math.round(seconds / 3_600)}h`)
    .replace(/("retryAfterMs":)(\d{7,})/, (_, field, ms) => `${field}"${Math.round(ms / 3_600_000)}h"`)
  return JSON.parse(json)
}

const skip = pythonMissing()
t.test('Python and Node.js middleware respond alike', { skip }, async (t) => {
  const server = await serving(t, scratch(t))
  const client = createClient({ endpoints: [server.url], timeout: HANG_MS })
  t.teardown(() => client.close())
  const bandwidths = [{ tokens: 2, perMs: DAY_MS }]
  for (const side of ['node', 'python']) {
    await client.setQuota(`${side}-shared`, { bandwidths })
    for (const name of ['keyed', 'shadow', 'paused'])
      await client.setQuota(`${side}-${name}`, { bandwidths, perKey: true, shadow: name === 'shadow' })
    await client.quota(`${side}-keyed`).block('blocked', DAY_MS)
    await client.quota(`${side}-paused`).pause(DAY_MS)
  }

  const python = startPython('limited.py', [server.url])
  python.stdin.end(JSON.stringify(REQUESTS.map(([name, key, cost]) => ({ quota: `python-${name}`, key, cost }))))
  const answers = JSON.parse(await text(python.stdout)) as Answer[]

  const hello = () => new Response('hello', { headers: { 'content-type': 'text/plain' } })
  for (const [i, [name, key, cost, status]] of REQUESTS.entries()) {
    const options = { cost, wait: '30s', withoutKey: 'refuse', whenMissing: 'deny' } as const
    const limit = rateLimitFetch(client, `node-${name}`, { ...options, key: key === null ? undefined : () => key })
    const response = await limit(hello)(new Request('http://localhost/'))
    const answer = { status, headers: Object.fromEntries(response.headers), body: await response.text() }
    t.equal(response.status, status)
    t.strictSame(normalize(answers[i]!), normalize(answer), `${name}, key ${key}, cost ${cost}: ${status}`)
  }
})
