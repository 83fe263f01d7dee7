/** The pages of the manual, and the steps in each. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Step, stepsOf } from './steps.js'

export const ROOT = fileURLToPath(new URL('../../../../', import.meta.url))

/** Other pages whose examples are tested too. */
const READMES = [
  'README.md',
  'client/README.md',
  'bench/README.md',
  'test/README.md',
  'test/system/linearizability/README.md',
]

export const manualPages = (): string[] => [
  ...READMES,
  ...globSync('{docs,examples,deploy,protocol/spec}/**/*.md', { cwd: ROOT }).sort(),
]

/** Pages whose examples continue those of another page, which run first: all of them, or those up to a heading. */
const CONTINUED: Readonly<Record<string, { page: string; until?: string }>> = {
  'docs/appendix/postgres.md': { page: 'docs/run/one-server.md' },
  'docs/operations/move-to-etcd.md': { page: 'docs/run/one-server.md' },
  'docs/appendix/etcd.md': { page: 'docs/operations/move-to-etcd.md', until: '\n## Restore a backup\n' },
}

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')

function parseSteps(markdown: string): Step[] {
  const { scripts } = JSON.parse(read('package.json')) as { scripts: object }
  return stepsOf(markdown, Object.keys(scripts))
}

/** The steps of the pages that this one continues. They are not on this page, so their line is 0. */
export function stepsBefore(page: string): Step[] {
  const continued = CONTINUED[page]
  if (continued === undefined) return []
  const { page: earlier, until } = continued
  const parts = until === undefined ? [read(earlier)] : read(earlier).split(until)
  if (until !== undefined && parts.length !== 2) throw new Error(`${earlier} must have one heading "${until.trim()}"`)
  return [...stepsBefore(earlier), ...parseSteps(parts[0]!).map((step) => ({ ...step, line: 0 }))]
}

export function stepsOfPage(page: string): Step[] {
  return [...stepsBefore(page), ...parseSteps(read(page))]
}
