/**
 * The lease contract: tests that every implementation must pass unchanged, from the bare state machine to real servers.
 * Each lease name is used once, so all tests can share one target. Tests rely only on lower bounds of elapsed time.
 */

import { ERRORS, type ErrorCode, GRANTED, HELD, OFFERED, OK, type Reply } from '@leasehold/protocol'
import type { Test } from 'tap'
import { tokenOf } from '../../support/replies.js'
import { waitFor } from '../../support/until.js'
import { Client, type ContractTarget } from './target.js'

const TTL_MS = 400
const LONG_MS = 600_000

let names = 0
const uniqueName = (noun: string): string => `contract/${noun}/${++names}`

function expectError(t: Test, reply: Reply, code: ErrorCode, label: string): void {
  t.equal(reply.code, ERRORS[code].wire, `${label}: ${code}, not ${JSON.stringify(reply)}`)
}
function expectLost(t: Test, reply: Reply, token: number, reason: string, label: string): void {
  expectError(t, reply, 'LEASE_LOST', label)
  t.same(reply.fields, [token, reason], label)
}
function expectGranted(t: Test, reply: Reply, label: string): number {
  t.equal(reply.code, OK, `${label}: granted, not ${JSON.stringify(reply)}`)
  return tokenOf(reply)
}
function expectOffered(t: Test, reply: Reply, label: string): number {
  t.equal(reply.code, OFFERED, `${label}: offered, not ${JSON.stringify(reply)}`)
  return tokenOf(reply)
}

type ContractCheck = (t: Test, target: ContractTarget) => Promise<void>

const GRANTS: Record<string, ContractCheck> = {
  'a free lease is granted exclusively, with its full TTL': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('grant')
    const reply = await a.acquire(name, { ttlMs: LONG_MS, meta: 'at 10.0.0.1' })
    const token = expectGranted(t, reply, 'the first')
    t.same(reply.fields.slice(0, 5), [token, LONG_MS, LONG_MS, false, 'a'])
    const held = await b.acquire(name)
    expectError(t, held, 'LEASE_HELD', 'the second')
    const { holder, remainingMs, meta, replayed } = HELD.decode(held.fields)
    t.same([holder, meta, replayed], ['a', 'at 10.0.0.1', false])
    t.ok(remainingMs > 0 && remainingMs <= LONG_MS)
    expectError(t, await b.acquire(name, { holder: 'a' }), 'LEASE_HELD', 'the same holder name from another process')
    expectError(t, await a.acquire(name), 'LEASE_HELD', 'a second acquire by the holder itself')
  },

  'a renewal restores the full TTL and keeps the fencing token': async (t, target) => {
    const a = await Client.connect(target, 'a')
    const name = uniqueName('renew')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await target.advance(500)
    t.same((await a.renew(name, token)).fields.slice(0, 3), [token, LONG_MS, LONG_MS])
  },

  'a lease that is not renewed expires, and later renewals fail': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('expire')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: TTL_MS }), 'acquire')
    await target.advance(TTL_MS + 50)
    expectLost(t, await a.renew(name, token), token, 'expired', 'renewing late')
    expectLost(t, await a.release(name, token), token, 'expired', 'releasing late')
    const next = expectGranted(t, await b.acquire(name), 'the successor')
    t.ok(next > token, 'fencing tokens increase')
    expectLost(t, await a.renew(name, token), token, 'expired', 'renewing after the successor')
  },

  'a released lease is free immediately, and release is idempotent': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('release')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    t.same(await a.release(name, token), { code: OK, fields: [false] })
    t.same(await a.release(name, token), { code: OK, fields: [true] })
    expectLost(t, await a.renew(name, token), token, 'released', 'renewing after release')
    const next = expectGranted(t, await b.acquire(name, { ttlMs: LONG_MS }), 'the successor')
    t.ok(next > token)
    t.same(await a.release(name, token), { code: OK, fields: [true] }, 'a late retry does not affect the successor')
    t.equal((await b.renew(name, next)).code, OK)
  },

  'a fencing token that was never issued is unknown, and changes nothing': async (t, target) => {
    const a = await Client.connect(target, 'a')
    const name = uniqueName('unknown')
    expectLost(t, await a.renew(name, 2 ** 52), 2 ** 52, 'unknown', 'a free name')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    expectLost(t, await a.release(name, 2 ** 52), 2 ** 52, 'unknown', 'a held name')
    t.equal((await a.renew(name, token)).code, OK)
  },

  'revoking ends the grant, and the next renewal reports it': async (t, target) => {
    const [a, operator] = [await Client.connect(target, 'a'), await Client.connect(target, 'operator')]
    const name = uniqueName('revoke')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const seq = ++operator.seq
    t.same(await operator.revoke(name, seq), { code: OK, fields: [token, false] })
    t.same(await operator.revoke(name, seq), { code: OK, fields: [token, true] }, 'a retry replays the reply')
    expectLost(t, await a.renew(name, token), token, 'revoked', 'the holder')
    expectError(t, await operator.revoke(name), 'LEASE_NOT_FOUND', 'a free name')
  },

  'a lock-delay applies after expiry but not after release': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('delay')
    expectGranted(t, await a.acquire(name, { ttlMs: TTL_MS, lockDelayMs: LONG_MS }), 'acquire')
    await target.advance(TTL_MS + 50)
    const held = await b.acquire(name)
    expectError(t, held, 'LEASE_HELD', 'within the delay')
    t.equal(HELD.decode(held.fields).holder, 'a', 'the last holder is named')
    const clean = uniqueName('delay')
    const token = expectGranted(t, await a.acquire(clean, { ttlMs: LONG_MS, lockDelayMs: LONG_MS }), 'acquire')
    t.equal((await a.release(clean, token)).code, OK)
    expectGranted(t, await b.acquire(clean), 'after a release')
    const short = uniqueName('delay')
    expectGranted(t, await a.acquire(short, { ttlMs: TTL_MS, lockDelayMs: 300 }), 'acquire')
    await target.advance(TTL_MS + 350)
    expectGranted(t, await b.acquire(short), 'after the delay')
  },
}

const WAITING: Record<string, ContractCheck> = {
  'a released lease is offered to a waiter, and its TTL starts at the claim': async (t, target) => {
    const [a, b, c] = [
      await Client.connect(target, 'a'),
      await Client.connect(target, 'b'),
      await Client.connect(target, 'c'),
    ]
    const name = uniqueName('wait')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const waiting = await b.queue(name, { ttlMs: 20_000 })
    t.equal((await a.release(name, token)).code, OK)
    const offer = await waiting.last
    const next = expectOffered(t, offer, 'the waiter')
    t.ok(next > token)
    const claimMs = target.mayExtendOffers ? Math.max(3_000, Number(offer.fields[1])) : 3_000
    t.same(offer.fields.slice(1), [claimMs, 20_000, false], 'three seconds to claim it')
    expectError(t, await c.acquire(name), 'LEASE_HELD', 'another client, during the offer')
    await target.advance(200)
    t.same((await b.renew(name, next)).fields.slice(0, 3), [next, 20_000, 20_000], 'the claim')
  },

  'a free lease is granted directly, even if the caller is willing to wait': async (t, target) => {
    const a = await Client.connect(target, 'a')
    expectGranted(t, await a.acquire(uniqueName('wait'), { waitMs: 1_000 }), 'no offer')
  },

  'an unclaimed offer goes to the next waiter': async (t, target) => {
    const [a, b, c] = [
      await Client.connect(target, 'a'),
      await Client.connect(target, 'b'),
      await Client.connect(target, 'c'),
    ]
    const name = uniqueName('lapse')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const first = await b.queue(name, { ttlMs: TTL_MS })
    const second = await c.queue(name, { ttlMs: LONG_MS })
    await a.release(name, token)
    const unclaimed = expectOffered(t, await first.last, 'the first waiter')
    await target.advance(TTL_MS + 100)
    const next = expectOffered(t, await second.last, 'the second waiter')
    t.ok(next > unclaimed)
    expectLost(t, await b.renew(name, unclaimed), unclaimed, 'expired', 'claiming late')
    t.equal((await c.renew(name, next)).code, OK)
  },

  'waiters are served by priority, then in order of arrival, one offer per release': async (t, target) => {
    const holder = await Client.connect(target, 'a')
    const name = uniqueName('order')
    let token = expectGranted(t, await holder.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const order: string[] = []
    const waiters: { client: Client; last: Promise<Reply> }[] = []
    for (const [clientName, priority] of [
      ['low', -1],
      ['first', 0],
      ['second', 0],
      ['high', 5],
    ] as const) {
      const client = await Client.connect(target, clientName)
      const { last } = await client.queue(name, { priority, ttlMs: LONG_MS })
      waiters.push({ client, last: last.finally(() => order.push(clientName)) })
    }
    t.equal((await target.lease(name))?.waiters, 4, 'four waiters')
    let current = holder
    for (const clientName of ['high', 'first', 'second', 'low']) {
      t.equal((await current.release(name, token)).code, OK)
      const next = waiters.find(({ client }) => client.name === clientName)!
      token = expectOffered(t, await next.last, clientName)
      t.equal(order.at(-1), clientName)
      current = next.client
      t.equal((await current.renew(name, token)).code, OK)
    }
    t.equal(order.length, 4)
  },

  'a wait that times out returns the current holder': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('timeout')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const waiting = await b.queue(name, { waitMs: 300 })
    await target.advance(400)
    const reply = await waiting.last
    expectError(t, reply, 'LEASE_HELD', 'after the timeout')
    t.equal(HELD.decode(reply.fields).holder, 'a')
    await a.release(name, token)
    expectGranted(t, await b.acquire(name), 'it left the queue: the name is free')
  },

  'cancelling a wait leaves the queue and releases an offer that raced with it': async (t, target) => {
    const [a, b, c] = [
      await Client.connect(target, 'a'),
      await Client.connect(target, 'b'),
      await Client.connect(target, 'c'),
    ]
    const name = uniqueName('cancel')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await b.queue(name)
    t.match(await b.cancelWait(b.seq), { code: OK, fields: [true] })
    t.equal((await b.cancelWait(b.seq)).code, OK, 'cancelling again succeeds')
    const raced = await b.queue(name)
    const third = await c.queue(name, { ttlMs: LONG_MS })
    await a.release(name, token)
    const offer = expectOffered(t, await raced.last, 'the offer that raced')
    t.equal((await b.cancelWait(b.seq)).code, OK)
    const next = expectOffered(t, await third.last, 'the next waiter')
    expectError(t, await b.renew(name, offer), 'LEASE_LOST', 'the cancelled offer')
    t.equal((await c.renew(name, next)).code, OK)
  },

  'a transfer offers the lease to the named waiter, and the previous holder loses it': async (t, target) => {
    const [a, b, c] = [
      await Client.connect(target, 'a'),
      await Client.connect(target, 'b'),
      await Client.connect(target, 'c'),
    ]
    const name = uniqueName('transfer')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    expectError(t, await a.transfer(name, token, 'c'), 'NO_SUCH_WAITER', 'no waiter yet')
    t.equal((await a.renew(name, token)).code, OK, 'the lease is kept')
    await b.queue(name, { priority: 10 })
    const taker = await c.queue(name, { ttlMs: LONG_MS })
    t.same(await a.transfer(name, token, 'c'), { code: OK, fields: [false] })
    t.same(await a.transfer(name, token, 'c'), { code: OK, fields: [true] }, 'a retry replays the reply')
    const next = expectOffered(t, await taker.last, 'the named waiter, regardless of priority')
    expectLost(t, await a.renew(name, token), token, 'transferred', 'the previous holder')
    t.equal((await c.renew(name, next)).code, OK)
  },

  'a disconnected waiter keeps its position if it retries the same request': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('lost')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const { waiter } = await b.queue(name, { ttlMs: LONG_MS })
    b.disconnect()
    await target.advance(1_000)
    await b.reconnect()
    const again = await b.queue(name, { ttlMs: LONG_MS, seq: b.seq, attempt: 2 })
    t.equal(again.waiter, waiter, 'the queue position is unchanged')
    await target.advance(5_500)
    await a.release(name, token)
    expectOffered(t, await again.last, 'the retry receives the offer after the grace period')
  },

  'a waiter that does not reconnect is removed': async (t, target) => {
    const [a, b, c] = [
      await Client.connect(target, 'a'),
      await Client.connect(target, 'b'),
      await Client.connect(target, 'c'),
    ]
    const name = uniqueName('lost')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await b.queue(name)
    b.disconnect()
    await target.advance(5_600)
    // A real server may notice the disconnect late. Virtual time does not advance meanwhile.
    await waitFor('the waiter is removed', async () => (await target.lease(name))?.waiters === 0)
    await a.release(name, token)
    expectGranted(t, await c.acquire(name), 'the queue is empty')
  },
}

const RETRIES: Record<string, ContractCheck> = {
  'a retried acquire replays the grant with the current remaining time': async (t, target) => {
    const a = await Client.connect(target, 'a')
    const name = uniqueName('retry')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await target.advance(300)
    const again = await a.acquire(name, { ttlMs: LONG_MS, seq: a.seq, attempt: 2 })
    t.equal(expectGranted(t, again, 'the retry'), token)
    const { ttlMs, remainingMs, replayed } = GRANTED.decode(again.fields)
    t.same([ttlMs, replayed], [LONG_MS, true])
    t.ok(remainingMs <= LONG_MS - 300, `${remainingMs} ms remain`)
  },

  'the same request token with different parameters is rejected and leaves the record unchanged': async (t, target) => {
    const a = await Client.connect(target, 'a')
    const name = uniqueName('mismatch')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    const other = await a.acquire(uniqueName('mismatch'), { ttlMs: LONG_MS, seq: a.seq, attempt: 2 })
    expectError(t, other, 'IDEMPOTENCY_MISMATCH', 'another name')
    t.equal(expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS, seq: a.seq, attempt: 3 }), 'the retry'), token)
  },

  'a late retry of an acquire whose grant has ended never gets a second grant': async (t, target) => {
    const a = await Client.connect(target, 'a')
    const name = uniqueName('late')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await a.release(name, token)
    expectLost(t, await a.acquire(name, { ttlMs: LONG_MS, seq: a.seq, attempt: 2 }), token, 'released', 'the retry')
    t.equal(await target.lease(name), null)
  },

  'a request below the lowest unanswered sequence number is stale and not executed': async (t, target) => {
    const a = await Client.connect(target, 'a')
    expectGranted(t, await a.acquire(uniqueName('stale'), { seq: 7, lowest: 7 }), 'the newest')
    const name = uniqueName('stale')
    expectError(t, await a.acquire(name, { seq: 3 }), 'STALE', 'an older sequence number')
    t.equal(await target.lease(name), null)
  },

  'a retry replays a rejection, even if the lease is free by then': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('held')
    const token = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    expectError(t, await b.acquire(name), 'LEASE_HELD', 'the first attempt')
    await a.release(name, token)
    const again = await b.acquire(name, { seq: b.seq, attempt: 2 })
    expectError(t, again, 'LEASE_HELD', 'the retry')
    t.equal(GRANTED.decode(again.fields).replayed, true, 'replayed')
  },
}

const READS: Record<string, ContractCheck> = {
  'reads return the state and holder of leases, sorted by name': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const prefix = `${uniqueName('read')}/`
    const token = expectGranted(t, await a.acquire(`${prefix}x`, { ttlMs: LONG_MS, meta: 'm' }), 'acquire')
    expectGranted(t, await b.acquire(`${prefix}a`, { ttlMs: LONG_MS }), 'acquire')
    const view = (await target.lease(`${prefix}x`))!
    t.hasStrict(view, { name: `${prefix}x`, holder: 'a', token, ttlMs: LONG_MS, state: 'held', waiters: 0, meta: 'm' })
    t.ok(view.remainingMs > 0 && view.remainingMs <= LONG_MS)
    const names = (await target.list(prefix)).map((lease) => lease.name)
    t.same(names, [`${prefix}a`, `${prefix}x`])
    t.equal(await target.lease(`${prefix}y`), null)
    await b.queue(`${prefix}x`)
    await a.release(`${prefix}x`, token)
    t.equal((await target.lease(`${prefix}x`))?.state, 'offered')
  },

  'the history records every change of a lease, in order, with the reason': async (t, target) => {
    const [a, b] = [await Client.connect(target, 'a'), await Client.connect(target, 'b')]
    const name = uniqueName('history')
    const one = expectGranted(t, await a.acquire(name, { ttlMs: LONG_MS }), 'acquire')
    await a.renew(name, one)
    await a.renew(name, one)
    const waiting = await b.queue(name, { ttlMs: LONG_MS })
    await a.release(name, one)
    const two = expectOffered(t, await waiting.last, 'the waiter')
    await b.renew(name, two)
    await a.revoke(name)
    const three = expectGranted(t, await a.acquire(name, { ttlMs: TTL_MS }), 'acquire')
    await target.advance(TTL_MS + 400)
    const events = await target.history(name)
    t.same(
      events.map(({ type, holder, token, reason }) => [type, holder, token, reason]),
      [
        ['granted', 'a', one, null],
        ['released', 'a', one, 'released'],
        ['offered', 'b', two, null],
        ['granted', 'b', two, null],
        ['revoked', 'b', two, 'revoked'],
        ['granted', 'a', three, null],
        ['expired', 'a', three, 'expired'],
      ],
    )
    t.same(
      events.map(({ vacant }) => vacant),
      [false, false, false, false, true, false, true],
      'events report whether the lease is vacant',
    )
    t.equal(events[1]!.renewals, 2, 'renewals are reported as a count')
    for (let i = 1; i < events.length; i++) t.ok(events[i]!.seq > events[i - 1]!.seq)
  },
}

export const LEASE_CHECKS: Readonly<Record<string, ContractCheck>> = { ...GRANTS, ...WAITING, ...RETRIES, ...READS }

/**
 * Runs the contract. `open` must return a target whose expiry watermark is no longer held after the first election.
 * Targets that use real time can set `jobs` to run tests concurrently.
 */
export async function leaseContract(t: Test, open: () => Promise<ContractTarget>, jobs = 1): Promise<void> {
  const target = await open()
  t.jobs = jobs
  t.teardown(() => target.close())
  for (const [label, check] of Object.entries(LEASE_CHECKS)) {
    t.test(label, { buffered: jobs > 1 }, (t) => check(t as Test, target))
  }
}
