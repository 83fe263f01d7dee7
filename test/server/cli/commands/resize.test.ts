/**
 * `cluster resize --dry-run` and its confirmation, against a mock of the membership routes. See also resize.long.ts.
 */
import { createServer } from 'node:http'
import { dispatch } from '@leasehold/server/cli'
import t, { type Test } from '#tap'
import { listenOnFreePort } from '../../../support/listen.js'
import { ignoreStalls } from '../../../support/stalls.js'

const member = (id: string, voter = true) => ({
  id,
  role: id === 'n1' ? 'leader' : 'follower',
  peerUrl: `${id}:7421`,
  url: null,
  appliedIndex: 1,
  voter,
  directoryId: 'd',
  reached: true,
})

/** A cluster that can only remove members. n1 leads. */
async function mockCluster(t: Test, ...members: ReturnType<typeof member>[]) {
  ignoreStalls(t)
  const writes: string[] = []
  const server = createServer(({ method, url = '' }, response) => {
    if (method !== 'GET') writes.push(method!)
    const removed = method === 'DELETE' ? members.findIndex(({ id }) => url.includes(id)) : -1
    if (removed >= 0) members.splice(removed, 1)
    response.end(JSON.stringify({ members }))
  })
  const port = await listenOnFreePort(t, server)
  const env = { LEASEHOLD_URL: `http://127.0.0.1:${port}` }
  const resize = async (names: string, flags: string[], readConsent?: () => Promise<boolean>) => {
    const out: unknown[] = []
    const err: string[] = []
    const list = names.replaceAll(/\w+/g, '$&=$&:7421')
    const code = await dispatch(['cluster', 'resize', list, ...flags], {
      out: (more) => void out.push(more),
      err: (more) => void err.push(more),
      env,
      color: false,
      signal: new AbortController().signal,
      ...(readConsent && { readConsent }),
    })
    return { code, out: out.join(''), err: err.join('') }
  }
  return { members, writes, resize, names: () => members.map(({ id }) => id).join() }
}

const NEVER_ASKED = () => Promise.reject(new Error('it asked'))

t.test('--dry-run prints every step, and sends no write', async (t) => {
  const { resize, writes } = await mockCluster(t, member('n1'), member('n2'), member('n3'), member('n5', false))
  const steps = ['add n4 at n4:7421', 'promote n4', 'remove n5', 'remove n3', 'transfer leadership to n2', 'remove n1']
  const out = steps.map((step) => `would ${step}\n`).join('')
  t.strictSame(await resize('n2,n4', ['--dry-run'], NEVER_ASKED), { code: 0, out, err: '' })
  t.equal((await resize('n1,n2,n3,n5,n6', ['--dry-run', '--remove-only'])).out, 'no changes\n')
  t.strictSame(JSON.parse((await resize('n1,n2,n3', ['--dry-run', '--json'])).out), {
    steps: [{ action: 'remove', member: 'n5' }],
  })
  t.strictSame(writes, [])
})

t.test('on a terminal, a voter is removed only after consent', async (t) => {
  const { resize, members, names } = await mockCluster(t, member('n1'), member('n2'), member('n3'), member('n4', false))
  const question = 'would remove n4\nwould remove n2\nwould remove n3\nRemove the voters n2, n3? [y/N] '
  const err = `${question}leasehold: canceled: the voters n2, n3 will stay\n`
  t.strictSame([await resize('n1', [], async () => false), names()], [{ code: 1, out: '', err }, 'n1,n2,n3,n4'])
  t.strictSame(
    [(await resize('n1,n2,n3', [], NEVER_ASKED)).code, names()],
    [0, 'n1,n2,n3'],
    'a learner is not asked about',
  )
  let asked = 0
  const joinsMeanwhile = await resize('n1,n2', [], async () => ++asked === 1 && members.push(member('n5')) > 0)
  t.strictSame([joinsMeanwhile.code, asked, names()], [1, 2, 'n1,n2,n3,n5'], 'consent covers only the voters it named')
  t.strictSame([(await resize('n1', [], async () => ++asked === 3)).code, names()], [0, 'n1'])
})

t.test('with --yes or without a terminal, it does not ask', async (t) => {
  const { resize, names } = await mockCluster(t, member('n1'), member('n2'), member('n3'))
  t.strictSame([(await resize('n1,n2', ['--yes'], NEVER_ASKED)).err, names()], ['removing n3\n', 'n1,n2'])
  t.strictSame([(await resize('n1', [])).err, names()], ['removing n2\n', 'n1'])
})
