/**
 * The main module of every test process: runs the test files in its arguments one after another, and prints TAP. Each
 * file is a subtest, so that its hooks and settings end with it.
 */
import { pathToFileURL } from 'node:url'
import { reportCpuTime } from './cpu.js'
import { compiled } from './files.js'
import { loadLeanTap } from './lean-tap.js'

const files = process.argv.splice(2)
// Coverage counts only this process. Its children run bundles, or are killed before they can write theirs.
delete process.env.NODE_V8_COVERAGE
const { default: root, setFileTest } = await loadLeanTap()
reportCpuTime(root)

for (const file of files)
  await root.test(file, async (t) => {
    setFileTest(t)
    await import(pathToFileURL(compiled(file)).href).catch((error) => t.error(error))
  })
