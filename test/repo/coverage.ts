/**
 * Requires 100% branch coverage of the protocol and the state machine. Reads the summary of the last test run. A file
 * that no test loaded is missing from the summary, and fails too.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join, relative, resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'

const MODULES = ['protocol', 'server/machine']
const REPORT = '.tap/report/coverage-summary.json'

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

function main(): void {
  if (!existsSync(REPORT)) throw new Error(`${REPORT} is missing: npm test writes it`)
  const read = JSON.parse(readFileSync(REPORT, 'utf8')) as Record<string, Covered>
  const summary = Object.fromEntries(Object.entries(read).map(([path, row]) => [slashed(path), row]))
  const files = MODULES.flatMap(sourcesOf)
  const found = uncovered(summary, files)
  for (const line of found) console.error(line)
  console.log(
    `${MODULES.join(' and ')}: ${files.length - found.length} of ${files.length} files have every branch covered`,
  )
  if (found.length > 0) process.exitCode = 1
}

if (import.meta.url === pathToFileURL(resolve(process.argv[1] ?? '')).href) main()
