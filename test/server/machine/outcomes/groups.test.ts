/** The rules that concern a whole partition group: the probe after hanging calls, and when a crash delays no one. */
import { readFileSync } from 'node:fs'
import { errorBackoffMs, GRANTED, PLAIN_GRANTED } from '@leasehold/protocol'
import t from '#tap'
import { FAILURE, HOUR_MS, hang, OutcomeFixture, rounds, SUCCESS, TTL_MS } from './fixture.js'

const partitionOf = (slots: number) => ({ record: 'partition', slots, ttlMs: HOUR_MS }) as const

/** Acquires every partition. Each of `hanging` then has three hanging calls, and a new owner. */
function groupWithHangs(count: number, hanging: readonly number[]) {
  const f = new OutcomeFixture()
  const owners = Array.from({ length: count }, () => f.start('g', partitionOf(count)))
  const addHang = (slot: number): number => {
    const token = owners[slot]!
    f.release('g', token)
    f.execute(hang('g', slot, token, HOUR_MS))
    owners[slot] = f.start('g', partitionOf(count))
    return token
  }
  const hangs = hanging.flatMap((slot) => [1, 2, 3].map(() => ({ slot, token: addHang(slot) })))
  const backoffs = () => owners.map((_, slot) => f.machine.backoff('g', slot).backoffMs)
  return { f, owners, hangs, addHang, backoffs }
}

t.test('partition 0 probes only if partition 1 hangs too', async (t) => {
  t.strictSame(groupWithHangs(1, [0]).backoffs(), [300_000])
  t.strictSame(groupWithHangs(3, [0, 2]).backoffs(), [300_000, 0, 300_000])
  t.strictSame(groupWithHangs(3, [0, 1]).backoffs(), [30_000, 300_000, 0])
  const { f, addHang, backoffs } = groupWithHangs(2, [0, 1])
  const later = Array.from({ length: 7 }, () => addHang(0) && backoffs()[0]! / 1_000)
  t.strictSame(later, [30, 60, 120, 300, 300, 300, 300])
  t.equal(f.job('g').slots[0]!.hangingCalls, 8)
})

t.test("only a probe's success ends every backoff, and the old calls no longer count", async (t) => {
  const { f, owners, hangs, backoffs } = groupWithHangs(4, [0, 1, 2])
  f.renew('g', owners[3]!, SUCCESS)
  f.renew('g', owners[0]!, FAILURE)
  t.strictSame(backoffs(), [30_000, 300_000, 300_000, 0])
  f.renew('g', owners[0]!, { runs: 2 })
  for (const { slot, token } of hangs) f.execute(hang('g', slot, token, HOUR_MS))
  t.strictSame(backoffs(), [0, 0, 0, 0])
})

t.test('a crash delays new workers unless the work of every partition keeps failing', async (t) => {
  const f = new OutcomeFixture()
  const delayMs = () => f.machine.backoff('g/workers', 0).backoffMs
  f.start('g/workers', { record: 'workers', slots: 1_000, ttlMs: TTL_MS })
  f.pass(TTL_MS)
  t.equal(delayMs(), 2 * TTL_MS, 'workers that record nothing may be working')
  const first = f.start('g', partitionOf(2))
  f.renew('g', first, rounds(3, 3))
  const second = f.start('g', { ...partitionOf(2), ttlMs: TTL_MS })
  f.renew('g', second, FAILURE)
  t.equal(delayMs(), 2 * TTL_MS)
  f.renew('g', second, rounds(2, 2))
  t.equal(delayMs(), 0)
  f.pass(TTL_MS)
  t.equal(delayMs(), 2 * TTL_MS, 'a partition whose owner crashed may work elsewhere')
})

t.test('a group shows the latest failure among its failing partitions', async (t) => {
  const f = new OutcomeFixture()
  const owners = [0, 1, 2].map(() => f.start('g', partitionOf(3)))
  for (const slot of [0, 2, 1]) {
    f.pass(1)
    f.renew('g', owners[slot]!, rounds(2, 2))
  }
  t.equal(f.job('g').lastFailure?.slot, 1)
})

t.test('the backoff after errors is the one that released clients expect', async (t) => {
  const vectors = readFileSync(new URL('../../../../../protocol/vectors/backoffs.json', import.meta.url), 'utf8')
  for (const { failures, backoffMs } of JSON.parse(vectors).afterErrors) {
    const f = new OutcomeFixture()
    f.run('g', partitionOf(1), failures === 0 ? SUCCESS : rounds(failures, failures))
    t.same(
      [f.machine.backoff('g', 0).backoffMs, errorBackoffMs(failures)],
      [backoffMs, backoffMs],
      `${failures} failures`,
    )
  }
})

t.test('the cause of a backoff is whatever ends last', async (t) => {
  const { f, owners } = groupWithHangs(2, [0, 1])
  f.pass(1_000)
  f.renew('g', owners[0]!, rounds(7, 7))
  t.has(f.machine.backoff('g', 0), { backoffMs: 29_000, backoffCause: 'hangs' })
  f.renew('g', owners[0]!, rounds(8, 8))
  t.has(f.job('g').slots, [{ backoffMs: 30_000, backoffCause: 'errors' }, { backoffCause: 'hangs' }])
})

t.test('a stored record of an unknown kind is rejected', async (t) => {
  const table = new OutcomeFixture().machine.tables.find(({ name }) => name === 'outcomes')!
  t.throws(() => table.load('g', [4], 1), /stored row outcomes\/g: field 1 should be below 4/)
})

t.test('a plain grant has the same encoding with either codec', async (t) => {
  const f = new OutcomeFixture()
  const { fields } = f.renew('plain', f.start('plain', { slots: 2 }))
  t.strictSame(GRANTED.encode(PLAIN_GRANTED.decode(fields)), fields)
})
