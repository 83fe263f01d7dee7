/** `--audit-age 7`, meant as a week, must not erase the history. */
import t, { type Test } from '#tap'
import { inProcess, scratch, serving } from '../../../support/process.js'
import { waitFor } from '../../../support/until.js'

async function member(t: Test, age: string) {
  const server = await serving(t, `${scratch(t)}/data`, ['--audit-age', age])
  const get = async (path: string) => (await fetch(`${server.url}/v1/${path}`)).text()
  const acquire = (name: string) => inProcess(['lease', 'acquire', name, '--ttl', '1h', '--url', server.url])
  await waitFor('the member is ready', async () => (await fetch(`${server.url}/readyz`)).ok)
  t.equal((await acquire('first')).code, 0)
  return { server, get, acquire }
}

t.test('a small --audit-age without a unit trims nothing, and is reported', async (t) => {
  const ignoring = await member(t, '7')
  const trimming = await member(t, '7ms')
  let count = 0
  await waitFor('the member with a unit trims its younger history', async () => {
    count++
    await Promise.all([ignoring, trimming].map(({ acquire }) => acquire(`lease-${count}`)))
    return !(await trimming.get('history')).includes('"first"')
  })
  t.match(await ignoring.get('history'), /"first"/)
  t.match(await ignoring.get('cluster/activity'), /"AUDIT_AGE_IGNORED"/)
  t.notMatch(await trimming.get('cluster/activity'), /"AUDIT_AGE_IGNORED"/)
  t.match(await ignoring.server.end('SIGTERM'), { code: 0, out: /--audit-age is ignored/, err: /read as 7ms/ })
})
