/**
 * The reference pages of the Python and Go clients. Each generator is written in its client's language, so that it can
 * use that language's parser. They are separate from pages.ts, because the quick tests need only Node.js.
 */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildGo, goMissing } from '../go/go.js'
import { pythonMissing } from '../python/python.js'
import { fillRegions, type Regions } from './markdown.js'
import { ROOT } from './tour/pages.js'

export interface ClientPage {
  readonly path: string
  /** The folder of the client's source. */
  readonly source: string
  /** Why the generator cannot run here, or false if it can. */
  missing(): string | false
  /** Throws if a public name in the folder has no description, or no place on the page. */
  regionsOf(source: string): Regions
}

const regionsFrom = (program: string, ...args: string[]): Regions =>
  JSON.parse(execFileSync(program, args, { encoding: 'utf8', stdio: 'pipe' })) as Regions

export const PYTHON_PAGE: ClientPage = {
  path: join(ROOT, 'docs/reference/python.md'),
  source: join(ROOT, 'python/src'),
  missing: pythonMissing,
  regionsOf: (source) => regionsFrom('python3', join(ROOT, 'test/docs/python_reference.py'), source),
}

export const GO_PAGE: ClientPage = {
  path: join(ROOT, 'docs/reference/go.md'),
  source: join(ROOT, 'go'),
  missing: goMissing,
  regionsOf: (source) => regionsFrom(buildGo('test/docs/go-reference'), source),
}

export const generateClientPage = ({ path, source, regionsOf }: ClientPage): string =>
  fillRegions(path, readFileSync(path, 'utf8'), regionsOf(source))
