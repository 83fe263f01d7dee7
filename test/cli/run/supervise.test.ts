/** When the supervisor renews the lease, sends SIGTERM, and sends SIGKILL. */

import t from 'tap'
import { judge, nextLookMs, SHARES, Supervisor } from '#server/cli/run/supervise.js'
import fc from '../../support/fast-check.js'

t.test('SIGTERM with a quarter of the TTL left, SIGKILL with a tenth, and each only once', async (t) => {
  t.equal(judge('held', 700, 1000), 'wait')
  t.equal(judge('held', 600, 1000), 'renew')
  t.equal(judge('held', 250, 1000), 'terminate')
  t.equal(judge('terminating', 250, 1000), 'wait')
  t.equal(judge('terminating', 900, 1000), 'wait', 'after SIGTERM, a late renewal changes nothing')
  t.equal(judge('terminating', 100, 1000), 'kill')
  t.equal(judge('held', 0, 1000), 'kill', 'a lease that is lost at once leaves no time for SIGTERM')
  t.equal(judge('killed', 0, 1000), 'wait')
})

t.test('the next check is never later than the next threshold', async () => {
  const shares = [SHARES.renew, SHARES.term, SHARES.kill]
  fc.assert(
    fc.property(
      fc.integer({ min: 100, max: 86_400_000 }),
      fc.double({ min: 0, max: 1, noNaN: true }),
      (ttlMs, share) => {
        const remainingMs = ttlMs * share
        const verdict = judge('held', remainingMs, ttlMs)
        if (verdict === 'kill' || verdict === 'terminate') return true
        const next = shares.find((each) => ttlMs * each < remainingMs) ?? 0
        return nextLookMs('held', remainingMs, ttlMs) <= Math.max(5, remainingMs - ttlMs * next)
      },
    ),
  )
})

/** A supervisor with a fake lease, whose remaining time the test sets, and a fake command that records its signals. */
function stage(ttlMs: number) {
  const lost = new AbortController()
  const sent: string[] = []
  const lasts: number[] = []
  const grant = {
    left: ttlMs,
    asked: 0,
    confirmed: 0,
    renewable: true,
    remainingMs: () => grant.left,
    renew: async () => {
      grant.asked += 1
      if (!grant.renewable) throw new Error('away')
      grant.left = ttlMs
    },
    confirm: async () => {
      grant.confirmed += 1
    },
    lostSignal: () => lost.signal,
  }
  const group = { signal: (name: string) => void sent.push(name), lasts: (leftMs: number) => void lasts.push(leftMs) }
  const supervisor = new Supervisor(grant, group, ttlMs, (now) => sent.push(now))
  t.teardown(() => supervisor.stop())
  return { grant, sent, lasts, supervisor, lost }
}

const turn = () => new Promise((resolve) => setTimeout(resolve, 30))

t.test('the supervisor renews while it can, then sends SIGTERM, then SIGKILL', async (t) => {
  const { grant, sent, supervisor } = stage(100)
  supervisor.start()
  grant.left = 60
  await turn()
  t.equal(grant.left, 100)
  grant.renewable = false
  grant.left = 40
  await turn()
  t.ok(grant.asked > 1)
  t.same(sent, [])
  grant.left = 20
  await turn()
  t.same(sent, ['SIGTERM', 'terminating'])
  grant.left = 5
  await turn()
  t.same(sent, ['SIGTERM', 'terminating', 'SIGKILL', 'killed'])
  await turn()
  t.equal(sent.length, 4)
})

t.test('a lease that is revoked ends the command at once, however long its ttl', async (t) => {
  const { grant, sent, supervisor, lost } = stage(3_600_000)
  supervisor.start()
  grant.left = 0
  lost.abort()
  t.same(sent, ['SIGKILL', 'killed'])
  supervisor.stop()
  supervisor.stop()
})

t.test('after being stopped, the supervisor immediately confirms the lease', async (t) => {
  const { grant, lasts, supervisor } = stage(3_600_000)
  supervisor.start()
  t.same([grant.confirmed, lasts], [0, [3_600_000]])
  supervisor.woken()
  t.equal(grant.confirmed, 1)
  await turn()
  t.equal(lasts.length, 2, 'the watchdog gets the remaining time')
})
