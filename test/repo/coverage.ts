/**
 * Requires 100% branch coverage of the protocol and the state machine. A file that no test loaded is missing from
 * the summary, and fails too.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, relative, sep } from 'node:path'

const MODULES = ['protocol', 'server/machine']
/** Where Node records the coverage of each process. */
export const COVERAGE = '.tap/coverage'
const REPORT = '.tap/report'

/** One file's entry in the coverage summary. */
export interface Covered {
  readonly branches: { readonly total: number; readonly covered: number; readonly pct: number }
}

/** Returns one message for each of `files` that is not fully covered. The summary must use the same paths. */
export function uncovered(summary: Readonly<Record<string, Covered>>, files: readonly string[]): string[] {
  if (files.length === 0) return ['there is nothing to cover']
  return files.flatMap((file) => {
    const branches = summary[file]?.branches
    if (branches === undefined) return [`${file}: no test loads it`]
    return branches.pct === 100 ? [] : [`${file}: ${branches.covered} of ${branches.total} branches (${branches.pct}%)`]
  })
}

/** Lists a module's source files, without build output. */
export function sourcesOf(module: string): string[] {
  return readdirSync(module, { recursive: true, encoding: 'utf8' })
    .map((name) => slashed(join(module, name)))
    .filter((path) => path.endsWith('.ts') && !/\/(?:dist|node_modules)\//.test(path))
}

function slashed(path: string): string {
  return relative('.', path).split(sep).join('/')
}

/** Prints the files that are not fully covered, and returns whether there are none. */
export async function checkCoverage(): Promise<boolean> {
  const { Report } = createRequire(import.meta.url)('c8')
  const options = { reporter: ['json-summary'], tempDirectory: COVERAGE, reportsDirectory: REPORT }
  await new Report({ ...options, excludeNodeModules: true }).run()
  const read = JSON.parse(readFileSync(join(REPORT, 'coverage-summary.json'), 'utf8')) as Record<string, Covered>
  const summary = Object.fromEntries(Object.entries(read).map(([path, row]) => [slashed(path), row]))
  const files = MODULES.flatMap(sourcesOf)
  const found = uncovered(summary, files)
  for (const line of found) console.error(line)
  console.log(
    `${MODULES.join(' and ')}: ${files.length - found.length} of ${files.length} files have every branch covered`,
  )
  return found.length === 0
}
