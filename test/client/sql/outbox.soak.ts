/** Runs the outbox recipe's workers on PostgreSQL, and disconnects, pauses, kills and redeploys them. */
import { partitionOf } from '@leasehold/client'
import t, { type Test } from '#tap'
import { type Language, modulesMissing } from '../../docs/tour/programs.js'
import { waitFor } from '../../support/until.js'
import { serverMissing } from './databases.js'
import { KEYS, Outbox, type Worker } from './outbox.js'

async function terminate(t: Test, { name, child }: Worker): Promise<void> {
  child.kill('SIGTERM')
  await waitFor(`${name} exits`, () => child.exitCode !== null || child.signalCode !== null)
  t.equal(child.exitCode, 0, `${name} exits cleanly on SIGTERM`)
}

async function checkFence(t: Test, { db }: Outbox, worker: Worker): Promise<void> {
  await db.run("INSERT INTO accounts VALUES ('fenced', 0, $1)", [Number.MAX_SAFE_INTEGER])
  await db.run("INSERT INTO outbox (key, amount) VALUES ('fenced', 1)")
  await waitFor('the worker logs the rejection', () => worker.output().includes('fenced has a newer owner'))
  const rows = await db.rows("SELECT balance, done FROM accounts JOIN outbox USING (key) WHERE key = 'fenced'")
  t.same(rows, [{ balance: '0', done: false }], 'a stale token changes nothing')
  await db.run("UPDATE accounts SET fencing_token = 0 WHERE key = 'fenced'")
}

/** Returns the only worker that still runs. */
async function injectFaults(t: Test, outbox: Outbox, faulty: Language, healthy: Language): Promise<Worker> {
  const victim = await outbox.start(faulty, 8)
  await checkFence(t, outbox, victim)
  await outbox.waitForProgress(victim)

  const disconnect = 'SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1'
  await outbox.inTransaction(victim, () => outbox.db.run(disconnect, [victim.name]))
  await outbox.waitForProgress(victim)
  t.pass('a worker survives the loss of its connections')

  const peer = await outbox.start(healthy, 8)
  await outbox.waitForProgress(victim, peer)
  await outbox.inTransaction(victim, () => victim.child.kill('SIGSTOP'))
  await outbox.waitForProgress(peer)
  victim.child.kill('SIGCONT')
  await outbox.waitForProgress(victim, peer)
  t.pass('a paused worker does not block its successor, and rejoins')

  await outbox.inTransaction(victim, () => victim.child.kill('SIGKILL'))
  await outbox.waitForProgress(peer)
  t.pass("a killed worker's rows are processed")

  const redeployed = await outbox.start(faulty, 3)
  await waitFor('one of the two counts stands by', () => (redeployed.output() + peer.output()).includes('stands by'))
  await terminate(t, peer)
  await outbox.waitForProgress(redeployed)
  return redeployed
}

/**
 * Resumes a batch of the old count after the new count has reached its row, and returns the new worker. The outbox must
 * be idle: the fence could reject a longer batch, which would hide a missing row lock.
 */
async function commitLate(t: Test, outbox: Outbox, redeployed: Worker, healthy: Language): Promise<Worker> {
  const last = await outbox.inTransaction(redeployed, async () => {
    redeployed.child.kill('SIGSTOP')
    const successor = await outbox.start(healthy, 5)
    await outbox.waitForLock(successor, 'transactionid')
    redeployed.child.kill('SIGCONT')
    return successor
  })
  await outbox.waitForProgress()
  await terminate(t, redeployed)
  return last
}

const skip = serverMissing('initdb') ?? modulesMissing('sqlalchemy', 'pg8000')

t.jobs = 2
for (const [faulty, healthy] of [
  ['js', 'python'],
  ['python', 'js'],
] as const) {
  t.test(`${faulty} workers fail beside ${healthy} workers`, { skip }, async (t) => {
    const outbox = await Outbox.create(t)
    const { db } = outbox
    const survivor = await outbox.produceDuring(() => injectFaults(t, outbox, faulty, healthy))
    await outbox.waitForProgress()
    const last = await commitLate(t, outbox, survivor, healthy)
    await outbox.produceDuring(() => outbox.waitForProgress(last))
    await outbox.waitForProgress()
    await terminate(t, last)

    const amountsIn = (table: string) =>
      db.rows(`SELECT key, string_agg(amount::TEXT, ' ' ORDER BY id) FROM ${table} GROUP BY key ORDER BY key`)
    t.same(await amountsIn('effects'), await amountsIn('outbox'), "each row took effect once, in its key's order")
    const tokens = 'SELECT *, lag(token) OVER (PARTITION BY key ORDER BY id) AS previous FROM effects'
    t.same(await db.rows(`SELECT * FROM (${tokens}) tokens WHERE token < previous`), [], "no key's token decreased")

    for (const count of [7, 8, 1_000]) {
      const rows = await db.rows(`SELECT DISTINCT key, (hash % ${count})::INT AS partition FROM outbox`)
      t.same(
        Object.fromEntries(rows.map(({ key, partition }) => [key, partition])),
        Object.fromEntries([...KEYS, 'fenced', 'extra'].map((key) => [key, partitionOf(key, count)])),
        `hash % ${count} is partitionOf`,
      )
    }
  })
}
