/** A change to the source can leave a mutant that still applies but no longer compiles, and so tests nothing. */
import t from '#tap'
import { mutants } from './index.js'
import type { Mutant } from './mutant.js'
import type { Places } from './place.js'
import { Scratch } from './scratch.js'

/** Groups the mutants into batches that change each file at most once, so that one build checks many. */
function batchesOf(places: Places): Mutant[][] {
  const batches: Mutant[][] = []
  const countsByFile = new Map<string, number>()
  for (const mutant of mutants) {
    const { file } = places.plant(mutant)
    const index = countsByFile.get(file) ?? 0
    countsByFile.set(file, index + 1)
    batches[index] ??= []
    batches[index].push(mutant)
  }
  return batches
}

t.test('every mutant compiles', async (t) => {
  const scratch = new Scratch(process.cwd())
  t.teardown(() => scratch.close())
  for (const batch of batchesOf(scratch.places)) {
    const planted = batch.map((mutant) => ({ name: mutant.name, ...scratch.places.plant(mutant) }))
    for (const { file, text } of planted) scratch.write(file, text)
    const errors = await scratch.build()
    const suspects = planted.filter(({ file }) => errors?.includes(file)).map(({ name }) => name)
    t.equal(errors, null, `a batch of ${batch.length}`, { suspects })
    for (const { file, original } of planted) scratch.write(file, original)
  }
})
