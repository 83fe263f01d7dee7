/**
 * Reports how much of the product the quick tests cover, and requires every branch and function of the protocol and the
 * state machine. Branches alone are not enough: V8 reports none for a function that is never called.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, relative, sep } from 'node:path'

const WORKSPACES = ['protocol', 'server', 'client']
const FULLY_COVERED = ['protocol', 'server/machine']
const MEASURES = ['lines', 'branches', 'functions'] as const
/** Where Node records the coverage of each process. */
export const COVERAGE = '.tap/coverage'
const REPORT = '.tap/report'

/** One file's entry in the coverage summary. */
export type Covered = Readonly<Record<(typeof MEASURES)[number], { readonly total: number; readonly covered: number }>>

/** Describes what is not covered in `files`. The summary must use the same paths. */
export function uncovered(summary: Readonly<Record<string, Covered>>, files: readonly string[]): string[] {
  if (files.length === 0) return ['there is nothing to cover']
  return files.flatMap((file) => {
    const row = summary[file]
    if (row === undefined) return [`${file}: no test loads it`]
    return (['branches', 'functions'] as const)
      .filter((measure) => row[measure].covered < row[measure].total)
      .map((measure) => `${file}: ${row[measure].covered} of ${row[measure].total} ${measure}`)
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

/** The totals of `files`. Those that no test loads, such as files of types, are counted separately. */
export function describeTotals(summary: Readonly<Record<string, Covered>>, files: readonly string[]): string {
  const rows = files.flatMap((file) => summary[file] ?? [])
  const shares = MEASURES.map((measure) => {
    const sum = (field: 'covered' | 'total') => rows.reduce((sum, row) => sum + row[measure][field], 0)
    return `${Math.floor((1_000 * sum('covered')) / Math.max(1, sum('total'))) / 10}% of ${measure}`
  })
  return `${shares.join(', ')}; ${rows.length} of ${files.length} files loaded`
}

/** Writes the report, prints its totals and what is missing, and returns whether nothing required is. */
export async function checkCoverage(): Promise<boolean> {
  const { Report } = createRequire(import.meta.url)('c8')
  const options = { reporter: ['json-summary', 'html'], tempDirectory: COVERAGE, reportsDirectory: REPORT }
  await new Report({ ...options, include: WORKSPACES.map((name) => `${name}/dist/**`), excludeNodeModules: true }).run()
  const read = JSON.parse(readFileSync(join(REPORT, 'coverage-summary.json'), 'utf8')) as Record<string, Covered>
  const summary = Object.fromEntries(Object.entries(read).map(([path, row]) => [slashed(path), row]))
  for (const module of new Set([...FULLY_COVERED, ...WORKSPACES]))
    console.log(`coverage of ${module}: ${describeTotals(summary, sourcesOf(module))}`)
  console.log(`coverage report: ${REPORT}/index.html`)
  const found = uncovered(summary, FULLY_COVERED.flatMap(sourcesOf))
  for (const line of found) console.log(`not covered: ${line}`)
  return found.length === 0
}
