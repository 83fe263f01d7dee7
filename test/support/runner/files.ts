/** Finds test files, and selects them by kind and path. */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'

/** A test file's suffix. The gate runs the quick (`test`) and the `long` ones, and `npm run soak` the others. */
export type Kind = 'test' | 'long' | 'soak'

const SEED_MODULE = 'test/support/seed.ts'
const EFFORT_MODULE = 'test/support/effort.ts'

export const kindOf = (file: string) => /\.(test|long|soak)\.ts$/.exec(file)?.[1] as Kind | undefined
export const isQuick = (file: string): boolean => kindOf(file) === 'test'
export const compiled = (file: string): string => file.replace(/^test\/(.*)\.ts$/, 'test/dist/$1.js')
/** Whether `file` starts with one of `prefixes`, which are relative to `test/`. */
export const isUnder = (file: string, prefixes: readonly string[]): boolean =>
  prefixes.some((prefix) => file.startsWith(`test/${prefix}`))

/** Lists the test files, from the sources: the output may still contain deleted ones. */
export function testFiles(): string[] {
  return readdirSync('test', { recursive: true, encoding: 'utf8' })
    .filter((path) => !path.startsWith('dist/') && kindOf(path) !== undefined)
    .map((path) => `test/${path}`)
    .sort()
}

/**
 * Selects files from `all`. A path is a source file or its output, of any kind, or a folder, which stands for its
 * files of the given kinds. Throws if a path selects nothing.
 */
export function select(all: readonly string[], paths: readonly string[], kinds: readonly Kind[]): string[] {
  const suite = all.filter((file) => kinds.includes(kindOf(file)!))
  const selected = paths.flatMap((path) => {
    const source = relative('.', path)
      .replace(/^test\/dist\b/, 'test')
      .replace(/\.js$/, '.ts')
    const files = all.includes(source) ? [source] : suite.filter((file) => file.startsWith(`${source}/`))
    if (files.length > 0) return files
    const patterns = kinds.map((kind) => `*.${kind}.ts`).join(' or ')
    throw new Error(`${path} is neither a test file nor a folder with ${patterns} files`)
  })
  return paths.length === 0 ? suite : [...new Set(selected)]
}

/** Whether a test depends on TEST_SEED. */
export const isSeeded = (file: string): boolean => imports(file, SEED_MODULE)
/** Whether a test depends on TEST_EFFORT. */
export const isScaled = (file: string): boolean => imports(file, EFFORT_MODULE)

/** Whether `file` imports `target`, directly or through other test modules. */
function imports(file: string, target: string): boolean {
  const reached = new Set([file])
  for (const module of reached)
    for (const [, path] of readFileSync(module, 'utf8').matchAll(/(?: from|^import) '(\.[^']*)\.js'$/gm)) {
      const imported = join(dirname(module), `${path}.ts`)
      if (existsSync(imported)) reached.add(imported)
    }
  return reached.has(target)
}
