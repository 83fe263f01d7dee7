/** Tests the mutant runner on a fake workspace. */
import t from '#tap'
import { sample } from '../../support/sample.js'
import type { Mutant } from './mutant.js'
import { Places } from './place.js'
import { checkBaseline, runMutant, type Workspace } from './runner.js'

const mutant: Mutant = {
  name: 'x: one',
  violates: 'one is one',
  find: 'one',
  replace: 'two',
  tests: ['test/x/a.test.ts', 'test/x/b.test.ts'],
}

/** A workspace of one file. `outcome` decides a test's result from the file's text. */
function fakeWorkspace(
  outcome: (file: string, text: string) => 'passed' | 'failed' | 'timed out',
  build: (text: string) => string | null = () => null,
  output = '',
): Workspace & { text: string } {
  return {
    text: 'is one',
    places: new Places(new Map([['x.ts', 'is one']])),
    write(_file, text) {
      this.text = text
    },
    build() {
      return Promise.resolve(build(this.text))
    },
    test(file) {
      return Promise.resolve({ outcome: outcome(file, this.text), output })
    },
  }
}

t.test('a mutant is caught if any of its tests fails, and is reverted afterwards', async (t) => {
  const noticing = fakeWorkspace((file, text) =>
    file === 'test/dist/x/b.test.js' && text === 'is two' ? 'failed' : 'passed',
  )
  t.match(await runMutant(noticing, mutant), { verdict: 'caught', detail: 'test/x/b.test.ts failed' })
  t.equal(noticing.text, 'is one')
  const hanging = fakeWorkspace(() => 'timed out')
  t.match(await runMutant(hanging, mutant), { verdict: 'caught', detail: 'test/x/a.test.ts timed out' })
})

t.test('if a simulation catches a mutant, its seed is reported', async (t) => {
  const printed = 'not ok 1 - seed 47 fails at step 12, 3.456 ms: a read\n  1.000 fault\n'
  const simulation = fakeWorkspace(
    () => 'failed',
    () => null,
    printed,
  )
  const detail = 'test/x/a.test.ts failed: seed 47 fails at step 12, 3.456 ms: a read'
  t.match(await runMutant(simulation, mutant), { verdict: 'caught', detail })
})

t.test('a mutant that fails no test survives', async (t) => {
  t.match(
    await runMutant(
      fakeWorkspace(() => 'passed'),
      mutant,
    ),
    { verdict: 'survived' },
  )
  t.match(
    await runMutant(
      fakeWorkspace(() => 'failed'),
      { ...mutant, tests: [] },
    ),
    { verdict: 'survived', detail: /^no test/ },
  )
})

t.test('a mutant that does not compile or does not apply is reported as broken', async (t) => {
  const unbuilt = fakeWorkspace(
    () => 'failed',
    (text) => (text === 'is two' ? 'x.ts(1,1): error' : null),
  )
  t.match(await runMutant(unbuilt, mutant), { verdict: 'broken', detail: /^does not compile: x\.ts/ })
  t.equal(unbuilt.text, 'is one')
  t.match(
    await runMutant(
      fakeWorkspace(() => 'failed'),
      { ...mutant, find: 'gone' },
    ),
    { verdict: 'broken', detail: /occurs 0 times/ },
  )
})

t.test('a mutant is located by its text, regardless of file and layout', async (t) => {
  const plant = (files: Record<string, string>, over: Partial<Mutant> = {}) =>
    new Places(new Map(Object.entries(files))).plant({ ...mutant, find: 'call(one, two)', replace: '$&$1', ...over })
  t.match(plant({ a: 'x', 'moved/b': 'is call(\n  one,\n  two,\n) still' }), { file: 'moved/b', text: 'is $&$1 still' })
  t.throws(() => plant({ a: 'call(one, two)', b: 'call(one,two)' }), /occurs 2 times, not once: in a, in b/)
  t.match(plant({ a: 'call(one, two)', b: 'class B { call(one,two) }' }, { inFileWith: 'class B' }), { file: 'b' })
  t.throws(() => plant({ a: 'call(one)' }), /occurs 0 times/)
  t.throws(() => plant({ a: 'one' }, { find: ' ' }), /is empty/)
  t.throws(() => plant({ a: 'one' }, { find: 'one', replace: 'one' }), /changes nothing/)
})

t.test('the unmodified source must build and pass first', async (t) => {
  t.equal(
    await checkBaseline(
      fakeWorkspace(() => 'passed'),
      [mutant],
    ),
    null,
  )
  t.match(
    await checkBaseline(
      fakeWorkspace(() => 'failed'),
      [mutant],
    ),
    /^test\/x\/a\.test\.ts failed without a mutant/,
  )
  t.match(
    await checkBaseline(
      fakeWorkspace(
        () => 'passed',
        () => 'error',
      ),
      [mutant],
    ),
    /does not build without a mutant/,
  )
})

t.test('a sample has no duplicates, and consecutive seeds cover every mutant', async (t) => {
  const all = Array.from({ length: 10 }, (_, at) => ({ ...mutant, name: `x: ${at}` }))
  for (const count of [1, 3, 10, 50]) {
    const samples = all.map((_, seed) => sample(all, count, seed))
    for (const one of samples) t.equal(new Set(one).size, Math.min(count, 10))
    t.same(new Set(samples.flat()), new Set(all))
  }
})
