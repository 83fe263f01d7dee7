/** DNS lookups that take longer than the connection timeout. */
import { coalescingLookup } from '@leasehold/client/internals'
import t from 'tap'

t.test('a slow lookup is shared by concurrent callers and cached for the next attempt', async (t) => {
  let nowMs = 0
  const asked: ((error: null, address: string, family: number) => void)[] = []
  const lookUp = coalescingLookup(
    (_name, _options, found) => void asked.push(found),
    () => nowMs,
  )
  const found: string[] = []
  const ask = (who: string) => lookUp('m1.test', {}, (error, address) => found.push(`${who}: ${error ?? address}`))
  ask('first')
  nowMs = 3_000
  ask('second')
  t.equal(asked.length, 1)
  nowMs = 5_000
  asked[0]!(null, '10.0.0.1', 4)
  t.same(found, ['first: 10.0.0.1', 'second: 10.0.0.1'])
  nowMs = 20_000
  ask('third')
  await new Promise((resolve) => setImmediate(resolve))
  t.same(found.at(-1), 'third: 10.0.0.1')
  nowMs = 36_000
  ask('much later')
  t.equal(asked.length, 2, 'the cached address expires')
})

t.test('fast results and failures are not cached', async (t) => {
  let asked = 0
  const lookUp = coalescingLookup(
    (_name, _options, found) => (++asked === 1 ? found(null, '10.0.0.1', 4) : found(new Error('ENOTFOUND'), '')),
    () => asked * 100,
  )
  const outcomes: unknown[] = []
  for (let i = 0; i < 3; i++) lookUp('m1.test', {}, (error) => outcomes.push(error?.message))
  t.same(outcomes, [undefined, 'ENOTFOUND', 'ENOTFOUND'])
  t.equal(asked, 3)
})
