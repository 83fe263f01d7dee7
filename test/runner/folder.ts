/** Runs the quick tests of the named folder in this process, one file after another. */
import { readdirSync } from 'node:fs'
import t from 'tap'

const folder = new URL(`../${process.argv[2]}/`, import.meta.url)
const files = readdirSync(folder, { recursive: true, encoding: 'utf8' })
  .filter((file) => file.endsWith('.test.js'))
  .sort()
// Once a file has registered a teardown, tap ends as soon as no test is running, and would pass without the files that
// are not loaded yet. So loading is itself the first test, and no file may await its own tests at the top level.
t.test("the folder's test files load", async (loading) => {
  loading.not(files.length, 0)
  for (const file of files) {
    t.comment(file)
    await import(new URL(file, folder).href)
  }
})
