/**
 * Resizes a cluster of real servers from one member to five and back to one, following docs/appendix/raft.md.
 * Clients keep running: none may see an error, and no acknowledged write may be lost.
 */

import { type Client, createClient } from '@leasehold/client'
import t, { type Test } from '#tap'
import { ProcessCluster } from '../../support/process-cluster.js'
import { HANG_MS } from '../../support/until.js'
import { checkChaos } from '../chaos/checker.js'
import { fetchHistories } from '../chaos/fetch-histories.js'
import { RecordedLoad } from './recorded-load.js'

const NAMES = ['n1', 'n2', 'n3', 'n4', 'n5'] as const
const CLIENTS = 4
/** Writes that must be acknowledged between two membership changes. */
const PROGRESS = 40

const waitForVoters = (cluster: ProcessCluster, at: string, names: readonly string[]) =>
  cluster.until(at, ({ members, leader }) => {
    return leader !== null && members.every(({ voter }) => voter) && members.map(({ id }) => id).join() === names.join()
  })

/** Starts a new member, adds it as a learner and promotes it to voter. */
async function grow(cluster: ProcessCluster, members: readonly string[], name: string): Promise<void> {
  const asked = members[members.length - 1]!
  await cluster.start(name, { listed: [...members, name] }).waitForOutput(/waiting to form/)
  await cluster.change(asked, 'add', `${name}=${cluster.peerAddress(name)}`)
  await cluster.change(asked, 'promote', name)
}

/** Removes a member, waits until it notices, and stops it. */
async function shrink(t: Test, cluster: ProcessCluster, members: readonly string[], name: string): Promise<void> {
  await cluster.change(members.find((one) => one !== name)!, 'remove', name)
  await cluster.process(name).waitForOutput('removed from the cluster')
  const { child, done } = cluster.process(name)
  child.kill('SIGTERM')
  t.equal((await done).code, 0, `${name} exits cleanly`)
  cluster.running.delete(name)
}

t.test('a cluster grows from one member to five and shrinks back to one under load', async (t) => {
  const cluster = new ProcessCluster(t)
  await cluster.plan(...NAMES)
  await cluster.startAlone('n1').waitForOutput('"event":"serving"')
  const endpoints = NAMES.map((name) => cluster.url(name))
  const clients: Client[] = []
  t.teardown(() => Promise.all(clients.map((one) => one.close())))
  for (let n = 1; n <= CLIENTS; n++) clients.push(createClient({ endpoints, name: `client-${n}`, timeout: HANG_MS }))
  const [first] = clients as [Client]
  const held = await first.acquire('held', { ttl: '1h' })
  const load = new RecordedLoad(clients)
  await load.progress(PROGRESS)

  await cluster.kill('n1', 'SIGTERM')
  await cluster.startAlone('n1', '--peer-listen', cluster.peerAddress('n1')).waitForOutput('"event":"serving"')
  let members: readonly string[] = ['n1']
  for (const name of NAMES.slice(1)) {
    await grow(cluster, members, name)
    members = [...members, name]
    for (const at of members) await waitForVoters(cluster, at, members)
    await load.progress(PROGRESS)
  }

  while (members.length > 1) {
    const { leader } = await waitForVoters(cluster, members[0]!, members)
    // Alternate between removing a follower and the leader. Of the last two members, remove the leader.
    const leaving = members.length % 2 === 0 ? leader! : members.find((name) => name !== leader)!
    await shrink(t, cluster, members, leaving)
    members = members.filter((name) => name !== leaving)
    for (const at of members) await waitForVoters(cluster, at, members)
    await load.progress(PROGRESS)
  }

  await load.stop()
  t.same(load.errors, [], 'no caller saw an error')
  const [last] = members as [string]
  const audits = await fetchHistories([{ name: last, url: cluster.url(last) }])
  const { requests } = load.recorder
  const { violations, operations } = checkChaos({ requests, reads: load.reads }, audits)
  t.same(violations, [])
  t.ok(operations > 300, `${operations} operations`)

  await cluster.kill(last, 'SIGTERM')
  await cluster.startAlone(last).waitForOutput('"event":"serving"')
  await held.renew()
  t.equal((await first.get('held'))?.token, held.token, 'the first lease is still held at the end')
})
