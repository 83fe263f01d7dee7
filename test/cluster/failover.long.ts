/** Failover tests with real clients and three in-memory members: leases, queues and watches survive member failures. */
import type { Client, LeaseholdError } from '@leasehold/client'
import t, { type Test } from '#tap'
import { Trio } from '../support/trio.js'

function testWithTrio(name: string, check: (t: Test, trio: Trio) => Promise<void>): void {
  t.test(name, async (t) => {
    const trio = await Trio.serving()
    try {
      await check(t, trio)
    } finally {
      await trio.close()
    }
  })
}

testWithTrio('every member serves writes and reads', async (t, trio) => {
  const tokens: number[] = []
  for (const member of trio.members) {
    const client = await trio.clientAt(member, { name: member.name })
    const lease = await trio.until(client.acquire(`at/${member.name}`))
    tokens.push(lease.token)
    await trio.until(lease.renew())
    for (const other of trio.members) {
      const reader = await trio.clientAt(other)
      t.equal(
        (await trio.until(reader.get(lease.name)))?.token,
        lease.token,
        'the grant is immediately visible at every member',
      )
      t.ok((await trio.until(reader.list({ prefix: 'at/' }))).leases.some(({ name }) => name === lease.name))
    }
  }
  t.equal(new Set(tokens).size, 3)
})

/** Acquires and releases one lease in a loop until stopped, and records the results. */
class Worker {
  readonly tokens: number[] = []
  readonly errors: string[] = []
  /** Longest interval between two grants. */
  gapMs = 0
  #stopped = false
  readonly done: Promise<void>

  constructor(trio: Trio, client: Client, name: string) {
    this.done = this.#work(trio, client, name)
  }

  stop(): Promise<void> {
    this.#stopped = true
    return this.done
  }

  async #work(trio: Trio, client: Client, name: string): Promise<void> {
    let lastMs = trio.time.nowMs
    while (!this.#stopped) {
      try {
        const lease = await client.acquire(name, { ttl: '30s', wait: '30s' })
        this.tokens.push(lease.token)
        this.gapMs = Math.max(this.gapMs, trio.time.nowMs - lastMs)
        lastMs = trio.time.nowMs
        await new Promise<void>((resolve) => void trio.time.after(25, resolve))
        await lease.release()
      } catch (error) {
        this.errors.push(String(error))
      }
    }
  }
}

async function startWorkers(trio: Trio): Promise<Worker[]> {
  const all: Worker[] = []
  for (const member of trio.members)
    for (let i = 0; i < 2; i++) {
      const client = await trio.clientAt(member, { name: `w-${member.name}-${i}` })
      all.push(new Worker(trio, client, `work/${member.name}/${i}`))
    }
  await trio.advance(500)
  return all
}

async function checkWorkers(t: Test, trio: Trio, all: readonly Worker[], gapMsMax: number): Promise<void> {
  await trio.until(Promise.all(all.map((worker) => worker.stop())))
  const tokens = all.flatMap((worker) => worker.tokens)
  t.equal(new Set(tokens).size, tokens.length, 'fencing tokens are unique')
  for (const worker of all) {
    t.same(worker.errors, [], 'no caller saw an error')
    t.ok(worker.gapMs <= gapMsMax, `the longest gap between grants was ${Math.round(worker.gapMs)} ms`)
    t.same(
      worker.tokens,
      [...worker.tokens].sort((a, b) => a - b),
    )
  }
}

testWithTrio(
  'when the leader is killed under load, all clients continue and only its own reconnect',
  async (t, trio) => {
    const all = await startWorkers(trio)
    const { leader, followers } = trio
    const before = followers.map(({ network }) => network.connections)
    await leader.kill()
    await trio.advance(3_000)
    t.equal(
      followers.reduce((sum, { network }) => sum + network.connections, 0),
      before[0]! + before[1]! + 2,
      'its two clients moved to the followers',
    )
    await checkWorkers(t, trio, all, 1_000)
  },
)

testWithTrio('clients continue while the leader is paused for five seconds', async (t, trio) => {
  const all = await startWorkers(trio)
  trio.leader.pause(5_000)
  await trio.advance(7_000)
  await checkWorkers(t, trio, all, 2_000)
})

testWithTrio('clients leave a leader that is partitioned from its peers', async (t, trio) => {
  const all = await startWorkers(trio)
  const { leader } = trio
  leader.isolate()
  await trio.advance(3_000)
  t.equal(leader.network.connections, 0)
  await checkWorkers(t, trio, all, 2_000)
})

testWithTrio('a rolling restart under load causes no client errors', async (t, trio) => {
  const all = await startWorkers(trio)
  for (const member of trio.members) {
    await member.stop()
    await trio.advance(300)
    await trio.until(member.start())
    while (!member.replica.ready) await trio.advance(10)
    await trio.advance(1_000)
  }
  await checkWorkers(t, trio, all, 1_500)
})

testWithTrio('leases survive killing and restarting each member in turn under load', async (t, trio) => {
  const holder = trio.client({ name: 'holder' })
  const leases = await trio.until(
    Promise.all(Array.from({ length: 50 }, (_, i) => holder.acquire(`held/${i}`, { ttl: '30s' }))),
  )
  const all = await startWorkers(trio)
  for (const member of trio.members) {
    await member.kill()
    await trio.advance(1_500)
    await trio.until(Promise.all(leases.map((lease) => lease.renew())))
    await trio.until(member.start())
    while (!member.replica.ready) await trio.advance(10)
    await trio.advance(500)
  }
  for (const lease of leases) t.ok(lease.remainingMs() > 20_000)
  t.same(
    (await trio.until(holder.list({ prefix: 'held/' }))).leases.map(({ token }) => token).sort((a, b) => a - b),
    leases.map(({ token }) => token).sort((a, b) => a - b),
    'the fencing tokens are unchanged',
  )
  await checkWorkers(t, trio, all, 1_500)
})

testWithTrio('waiters keep their queue positions when their members are killed', async (t, trio) => {
  const owner = await trio.clientAt(trio.followers[0]!, { name: 'owner' })
  const held = await trio.until(owner.acquire('queue', { ttl: '1m' }))
  const order: number[] = []
  const waits: Promise<void>[] = []
  for (let i = 0; i < 9; i++) {
    const client = await trio.clientAt(trio.members[i % 3]!, { name: `waiter-${i}` })
    waits.push(
      client.acquire('queue', { ttl: '1m', wait: '5m' }).then(async (lease) => {
        order.push(i)
        await lease.release()
      }),
    )
    await trio.advance(50)
  }
  for (let round = 0; round < 3; round++) {
    const member = trio.members[(trio.members.indexOf(trio.leader) + round) % 3]!
    await member.kill()
    await trio.advance(6_000)
    t.equal((await trio.until(owner.get('queue')))?.waiters, 9, 'all still wait after the 5 s grace period')
    await trio.until(member.start())
    while (!member.replica.ready) await trio.advance(10)
  }
  await trio.until(held.release())
  await trio.until(Promise.all(waits))
  t.same(order, [0, 1, 2, 3, 4, 5, 6, 7, 8])
})

testWithTrio('a watch sees every change once, in order, while its members are killed', async (t, trio) => {
  const watcher = trio.client({ name: 'watcher' })
  const worker = trio.client({ name: 'worker' })
  const seen: number[] = []
  const stop = new AbortController()
  const watch = watcher.watch({ prefix: 'watched/', signal: stop.signal })
  const watching = (async () => {
    for await (const event of watch) seen.push(event.seq)
  })().catch(() => {})
  await trio.advance(50)
  for (let i = 0; i < 60; i++) {
    const lease = await trio.until(worker.acquire(`watched/${i % 7}`, { wait: '10s' }))
    await trio.until(lease.release())
    if (i % 20 !== 10) continue
    const member = trio.members[Math.floor(i / 20)]!
    await member.kill()
    await trio.advance(800)
    await trio.until(member.start())
  }
  await trio.advance(2_000)
  stop.abort()
  await trio.until(watching)
  const wanted: number[] = []
  const pages = worker.history({ prefix: 'watched/' })
  for (let page = await trio.until(pages.next()); page.done !== true; page = await trio.until(pages.next()))
    wanted.push(...page.value.events.map(({ seq }) => seq))
  t.equal(wanted.length, 120)
  t.same(seen, wanted)
})

testWithTrio(
  'without a quorum requests fail with NO_QUORUM, and pending ones succeed once it is back',
  async (t, trio) => {
    const alive = trio.followers[0]!
    const gone = trio.members.filter((member) => member !== alive)
    const client = await trio.clientAt(alive, { timeout: '4s' })
    for (const member of gone) await member.kill()
    await trio.advance(3_000)
    t.equal(alive.replica.ready, false)
    const rejected = await trio.until(client.acquire('n').catch((error: LeaseholdError) => error))
    t.match(rejected, { code: 'NO_QUORUM', executed: 'no', retryable: true })
    const read = await trio.until(client.get('n').catch((error: LeaseholdError) => error))
    t.match(read, { code: 'NO_QUORUM' })
    const acquired = client.acquire('n', { timeout: '30s' })
    await trio.advance(5_000)
    await trio.until(gone[0]!.start())
    t.ok((await trio.until(acquired)).token > 0)
  },
)
