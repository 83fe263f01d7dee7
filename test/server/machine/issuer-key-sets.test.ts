/** The table of the key sets that members fetch from JWT issuers. */
import { INTERNAL_OP, LIMITS, parseRequest } from '@leasehold/protocol'
import t from '#tap'
import { Driver } from './driver.js'

t.test('the table is bounded, writes are conditional, and no client can send one', async (t) => {
  const driver = new Driver()
  const store = (source: string | null, ifVersion: number, keys: string | null) =>
    driver.at(10_000, { op: INTERNAL_OP.storeKeySet, source, ifVersion, keys })
  const all = () => driver.machine.issuerKeySets.map(({ source, keys }) => `${source}=${keys}`)
  store('z', 0, 'one')
  const { version } = driver.machine.issuerKeySets[0]!
  for (const [ifVersion, keys] of [
    [0, 'no'],
    [version + 1, null],
    [version, 'two'],
    [version, 'no'],
  ] as const)
    store('z', ifVersion, keys)
  t.strictSame(all(), ['z=two'])
  for (let at = 0; at < LIMITS.storedKeySetsMax; at++) {
    driver.reload()
    store(`s${at}`, 0, 'k')
  }
  t.strictSame(
    all(),
    Array.from({ length: LIMITS.storedKeySetsMax }, (_, at) => `s${at}=k`),
  )
  store(null, 0, null)
  t.strictSame(all(), [])
  t.throws(() => parseRequest(INTERNAL_OP.storeKeySet, ['z', 0, 'k']))
})

t.test('a set can be deleted, and sets of one entry are ordered by their source', async (t) => {
  const driver = new Driver()
  const command = (source: string, ifVersion: number, keys: string | null) =>
    ({ op: INTERNAL_OP.storeKeySet, source, ifVersion, keys }) as const
  const sources = () => driver.machine.issuerKeySets.map(({ source }) => source)
  driver.at(10_000, command('b', 0, 'k'), command('c', 0, 'k'), command('a', 0, 'k'))
  t.strictSame(sources(), ['a', 'b', 'c'])
  driver.at(10_000, command('b', driver.machine.issuerKeySets[1]!.version, null))
  t.strictSame(sources(), ['a', 'c'])
})
