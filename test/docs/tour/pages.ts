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

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')

export function stepsOfPage(page: string): Step[] {
  const { scripts } = JSON.parse(read('package.json')) as { scripts: object }
  return stepsOf(read(page), Object.keys(scripts))
}
