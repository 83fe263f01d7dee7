/** `npm run docs`: rewrites the generated regions of the reference pages. */
import { writeFileSync } from 'node:fs'
import { GO_PAGE, generateClientPage, PYTHON_PAGE } from './client-pages.js'
import { generatePages } from './pages.js'

for (const { path, generated } of await generatePages()) writeFileSync(path, generated)

for (const page of [PYTHON_PAGE, GO_PAGE]) {
  const reason = page.missing()
  if (reason) process.stderr.write(`skipped ${page.path}, which ${reason}\n`)
  else writeFileSync(page.path, generateClientPage(page))
}
