/** The quick tests of the room that is named, one file after the other, in this process. */
import { readdirSync } from 'node:fs'
import t from 'tap'

const folder = new URL(`../${process.argv[2]}/`, import.meta.url)
const files = readdirSync(folder, { recursive: true, encoding: 'utf8' })
  .filter((file) => file.endsWith('.test.js'))
  .sort()
// Once a file has a teardown, tap ends as soon as nothing runs, and passes without the files that are not loaded yet. So loading is what runs first,
// and no file may wait for its own tests while it is loaded.
t.test('the files of the room are loaded', async (loading) => {
  loading.not(files.length, 0)
  for (const file of files) {
    t.comment(file)
    await import(new URL(file, folder).href)
  }
})
