/** DNS lookups that take longer than the connection timeout. */
import { coalescingLookup } from '@leasehold/client/internals'
import t from '#tap'

t.test('a slow lookup is shared by concurrent callers and cached for the next attempt', async (t) => {
  let nowMs = 0
  const lookups: ((error: null, address: string, family: number) => void)[] = []
  const lookUp = coalescingLookup(
    (_name, _options, found) => void lookups.push(found),
    () => nowMs,
  )
  const found: string[] = []
  const resolveAs = (caller: string) =>
    lookUp('m1.test', {}, (error, address) => found.push(`${caller}: ${error ?? address}`))
  resolveAs('first')
  nowMs = 3_000
  resolveAs('second')
  t.equal(lookups.length, 1)
  nowMs = 5_000
  lookups[0]!(null, '10.0.0.1', 4)
  t.same(found, ['first: 10.0.0.1', 'second: 10.0.0.1'])
  nowMs = 20_000
  resolveAs('third')
  await new Promise((resolve) => setImmediate(resolve))
  t.same(found.at(-1), 'third: 10.0.0.1')
  nowMs = 36_000
  resolveAs('much later')
  t.equal(lookups.length, 2, 'the cached address expires')
})

t.test('fast results and failures are not cached', async (t) => {
  let lookups = 0
  const lookUp = coalescingLookup(
    (_name, _options, found) => (++lookups === 1 ? found(null, '10.0.0.1', 4) : found(new Error('ENOTFOUND'), '')),
    () => lookups * 100,
  )
  const outcomes: unknown[] = []
  for (let i = 0; i < 3; i++) lookUp('m1.test', {}, (error) => outcomes.push(error?.message))
  t.same(outcomes, [undefined, 'ENOTFOUND', 'ENOTFOUND'])
  t.equal(lookups, 3)
})
