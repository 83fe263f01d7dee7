/** Assertions for tap.test.ts. All of the subtest `accepted` must pass, and all others must fail. */
import t, { containing } from '#tap'

const error = new RangeError('no such lease')
const raise = (): never => {
  throw error
}

t.same([0], [''])

t.test('accepted', async (t) => {
  t.match({ a: [{ b: 'n10', c: 1 }], d: Number.NaN }, { a: [{ b: /^n1/ }], d: Number.NaN, e: undefined })
  t.match(['', 0, false, 1n, raise, [1], error, {}], [String, Number, Boolean, BigInt, Function, Array, Error, {}])
  t.match(new Map([[1, { a: new Set([1]), b: 2 }]]), new Map([[1, { a: new Set([1]) }]]))
  t.match('a (b) c', containing('(b)'))
  t.notMatch('abc', containing('a.c'))
  t.throws(raise, /such/)
  await t.rejects(async () => raise(), { name: 'RangeError', message: 'no such lease' })
})

t.test('rejected', async (t) => {
  t.test('in a nested subtest', async (t) => void t.match({ id: 'n10', other: 1 }, { id: 'n1' }))
  for (const [found, pattern] of [
    [1, '1'],
    [0, -0],
    [null, undefined],
    [{}, { a: null }],
    [[1], []],
    [{ a: 1 }, {}],
    [new Set([1, 2]), new Set([1])],
    [new Map([[1, 2]]), new Map()],
    [Uint8Array.of(1, 2), Uint8Array.of(1)],
    [undefined, /undefined/],
    [['a'], /a/],
    [Number.NaN, Number],
    [null, Object],
    [error, TypeError],
  ])
    t.match(found, pattern)
  t.has({ a: [1, 2] }, { a: [1] })
  t.notSame([1], [1])
  t.notMatch('a secret', /secret/)
  t.notMatch('a secret', 'secret')
  t.notMatch(undefined, /secret/)
  t.notHas({ a: [1, 2] }, { a: [1] })
  t.throws(raise, { message: 'such' })
  await t.rejects(async () => raise(), { message: 'such' })
  await t.resolveMatch(Promise.resolve('n10'), 'n1')
})
