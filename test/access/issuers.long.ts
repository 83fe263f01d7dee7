/** Fetched keys and groups in a cluster of real processes, through an issuer outage, a restart and a key rotation. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createClient } from '@leasehold/client'
import t from 'tap'
import { newKey } from '#server/access/index.js'
import { TestCluster } from '../cli/support/cluster.js'
import { inProcess, scratch } from '../cli/support/process.js'
import { eventually } from './fixture.js'
import { MockIssuer, signingKey } from './mock-issuer.js'

t.test('a JWT client keeps its lease while a member has no keys, and while the key rotates', async (t) => {
  const mock = await MockIssuer.start(t)
  const folder = scratch(t)
  const file = (name: string, text: string) => {
    writeFileSync(join(folder, name), text)
    return join(folder, name)
  }
  const admin = newKey()
  const corp = { name: 'corp', issuer: mock.issuer, audience: 'corp', keys: 'discover', groupsClaim: 'groups' }
  const cluster = new TestCluster(t, [
    ...['--access-init-file', file('admin', admin), '--jwt-issuers', file('issuers', JSON.stringify([corp]))],
    ...['--jwt-keys', `${mock.origin}/keys`, '--jwt-issuer', mock.issuer, '--jwt-audience', 'leasehold'],
    ...['--jwt-groups-claim', 'groups'],
  ])
  cluster.headers = { authorization: `Bearer ${admin}` }
  const names = ['n1', 'n2', 'n3']
  await cluster.plan(...names)
  for (const name of names) cluster.start(name)
  const leader = await cluster.settled(...names)
  const [restarted, follower] = names.filter((name) => name !== leader) as [string, string]
  const cli = (line: string) =>
    inProcess(line.split(' '), { LEASEHOLD_URL: cluster.url(leader), LEASEHOLD_CREDENTIAL: admin })
  const grant = async (groups: string) =>
    t.equal((await cli(`access role set r --allow lease:hold --for ${groups}`)).code, 0)
  const connect = (credentialFile: string, ...members: string[]) => {
    const client = createClient({ endpoints: members.map((name) => cluster.url(name)), credentialFile, timeout: '1m' })
    t.teardown(() => client.close())
    return client
  }
  const statusAt = async (name: string, token: string) =>
    (await fetch(`${cluster.url(name)}/v1/access/whoami`, { headers: { authorization: `Bearer ${token}` } })).status

  await grant('group:ops,group~corp:ops')
  const groups = [...Array.from({ length: 400 }, (_, at) => `team/${at}`), 'ops']
  const token = await mock.token({ groups })
  const lease = await connect(file('holder', token), restarted, follower).acquire('a', { ttl: '1h' })
  const waiting = connect(file('waiter', await mock.token({ aud: 'corp', groups })), follower).acquire('a', {
    wait: '1h',
  })
  const evicted = t.rejects(waiting, { code: 'FORBIDDEN', message: /jwt~corp:alice lacks lease hold/ })
  await eventually(async () => JSON.parse((await cli('lease get a --json')).out).waiters === 1)

  mock.respond = (response) => response.destroy()
  await cluster.kill(restarted)
  cluster.start(restarted)
  await cluster.settled(...names)
  t.same([await statusAt(restarted, token), await statusAt(restarted, admin)], [503, 200])
  await t.resolves(lease.renew())
  await t.resolves(connect(join(folder, 'holder'), restarted, follower).get('a'), 'a new client fails over')
  await grant('group:ops')
  await evicted

  mock.keys = [signingKey('second')]
  mock.respond = null
  const rotated = await mock.token({ groups })
  file('holder', rotated)
  for (const name of [follower, restarted]) {
    let status = 503
    // A member whose latest fetch failed does not wait for the next one.
    await eventually(async () => {
      status = await statusAt(name, rotated)
      return status !== 503
    })
    t.same([status, await statusAt(name, token)], [200, 401], name)
  }
  await t.resolves(lease.renew())
})
