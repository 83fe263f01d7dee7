/**
 * The entry point of `npm test`. It runs the quick tests, or instead the `*.long.ts` files with `--long` and the
 * `*.soak.ts` files with `--soak`. The seed is 1 unless TEST_SEED is set.
 */
import { rmSync } from 'node:fs'
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { COVERAGE, checkCoverage } from '../../system/repo/coverage.js'
import { select, testFiles } from './files.js'
import { hasFailed, parseOrExit, printSummary, runSuite } from './suite.js'

const USAGE = 'usage: npm test -- [--long] [--soak] [--coverage] [--require-programs] [FILE | FOLDER]...'
const FLAG = { type: 'boolean', default: false } as const

const { files, title, coverage, requirePrograms } = parseOrExit(USAGE, () => {
  const options = { long: FLAG, soak: FLAG, coverage: FLAG, 'require-programs': FLAG }
  const { values, positionals } = parseArgs({ options, allowPositionals: true })
  const slow = (['long', 'soak'] as const).filter((kind) => values[kind])
  return {
    files: select(testFiles(), positionals, slow.length > 0 ? slow : ['test']),
    title: slow.length > 0 ? 'long tests' : 'tests',
    coverage: values.coverage,
    requirePrograms: values['require-programs'],
  }
})

if (coverage) rmSync(COVERAGE, { recursive: true, force: true })
const tallies = await runSuite(files, { env: coverage ? { NODE_V8_COVERAGE: resolve(COVERAGE) } : {}, requirePrograms })
const isCovered = !coverage || (await checkCoverage())
printSummary(title, tallies, process.env)
process.exitCode = isCovered && files.length > 0 && !tallies.some(hasFailed) ? 0 : 1
