/** Each page that needs Leasehold's PostgreSQL role shows the same commands, so that it can be followed alone. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { blocksOf } from './blocks.js'
import { manualPages, ROOT } from './pages.js'

const recipesIn = (page: string): string[] =>
  blocksOf(readFileSync(join(ROOT, page), 'utf8'))
    .map(({ text }) => text)
    .filter((text) => text.includes('CREATE ROLE leasehold '))

t.test('the manual has one recipe for the role', async (t) => {
  const [recipe] = recipesIn('docs/run/containers.md')
  t.type(recipe, 'string')
  for (const page of manualPages()) for (const copy of recipesIn(page)) t.equal(copy, recipe, page)
})
