/** The pages of the manual, and the steps in each. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { type Step, stepsOf } from './steps.js'

export const ROOT = fileURLToPath(new URL('../../../', import.meta.url))

/** Pages outside docs/ whose examples are tested too. */
const READMES = ['README.md', 'client/README.md', 'bench/README.md', 'test/README.md', 'test/linearizability/README.md']

export function manualPages(): string[] {
  const docs = readdirSync(join(ROOT, 'docs'), { recursive: true, encoding: 'utf8' })
  return [...READMES, ...docs.filter((path) => path.endsWith('.md')).map((path) => `docs/${path}`)]
}

export function stepsOfPage(page: string): Step[] {
  const { scripts } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')) as { scripts: object }
  return stepsOf(readFileSync(join(ROOT, page), 'utf8'), Object.keys(scripts))
}
