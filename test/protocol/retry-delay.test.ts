/** The time after which a denied caller is told to retry. */
import { retryDelayMs } from '#protocol/quota/headers.js'
import t from '#tap'

t.test('the retry time of a pause is extended until an empty bucket has its next token', async (t) => {
  const limits = [
    { name: '1m', kind: 'rate', limit: 6, remaining: 0, windowMs: 60_000, resetMs: 57_000, exhausted: false },
  ] as const
  t.equal(retryDelayMs({ retryAfterMs: 1_000, reason: 'paused', limits }), 7_000)
  t.equal(retryDelayMs({ retryAfterMs: 9_000, reason: 'paused', limits }), 9_000)
})
