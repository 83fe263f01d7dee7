/** The main module of every test process: runs the test files in its arguments one after another, and prints TAP. */
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { reportCpuTime } from './cpu.js'
import { compiled, isQuick } from './files.js'
import { FILE_COMMENT } from './tally.js'

const files = process.argv.slice(2)
// tap names a test's temporary directory after the main module, so that must differ between processes.
process.argv.splice(1, Number.POSITIVE_INFINITY, resolve(compiled(files[0]!)))
// Coverage counts only this process. Its children run bundles, or are killed before they can write theirs.
delete process.env.NODE_V8_COVERAGE
// biome-ignore lint/style/noRestrictedImports: the loader compares nothing, and each test imports #tap itself.
const { default: t } = await import('tap')
let loadingFile = 'test/runner/load.ts'
reportCpuTime(t, () => loadingFile)

async function load(): Promise<void> {
  const cutShort = () => {
    console.error('it exited before the end of a test file')
    process.exitCode = 1
  }
  process.once('exit', cutShort)
  for (const file of files) {
    loadingFile = file
    t.comment(FILE_COMMENT + file)
    await import(pathToFileURL(compiled(file)).href).catch((error) => t.error(error))
  }
  // The timeout that a quick file sets for itself would apply to all files of this process together.
  if (files.length > 1) t.setTimeout(Number(process.env.TAP_TIMEOUT) * 1_000)
  process.off('exit', cutShort)
}

// Once a file has registered a teardown, tap ends as soon as no test is running, even if more files are to be loaded.
// So loading is itself a test, and a quick file must not await its own tests at the top level.
if (!files.every(isQuick)) await load()
else t.test('the test files load', load)
