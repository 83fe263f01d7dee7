/** Packages the compiler's type declarations, which esbuild cannot bundle. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, normalize, relative, sep } from 'node:path'
import { compiled, entriesOf, ROOT } from './workspaces.mjs'

const WORKSPACES = ['protocol', 'server', 'client']
/** The libs that the declarations use, so that users need neither a newer `target` nor @types/node. */
const LIBS = '/// <reference lib="esnext.disposable" />\n/// <reference lib="es2022.error" />\n'

/**
 * Copies the declarations that a workspace's entry points use. Sibling workspaces are not installed with a package, so
 * their declarations go into subfolders, and are imported by path.
 */
export function copyDeclarations(workspace, outdir) {
  const entries = entriesOf(workspace).map(({ path }) => compiled(workspace, `${path}.d.ts`))
  const siblingEntries = WORKSPACES.filter((name) => name !== workspace).flatMap((name) =>
    entriesOf(name).map(({ specifier, path }) => ({ specifier, module: join(outdir, name, `${path}.js`) })),
  )
  for (const file of filesUsedBy(entries)) {
    const owner = WORKSPACES.find((name) => file.startsWith(compiled(name)))
    if (owner === undefined) continue
    const copy = join(outdir, owner === workspace ? '' : owner, relative(compiled(owner), file))
    let [text] = readFileSync(file, 'utf8').split('//# sourceMappingURL=')
    for (const { specifier, module } of siblingEntries) {
      const path = quotedPath(copy, module)
      text = text.replaceAll(`'${specifier}'`, path).replaceAll(`"${specifier}"`, path)
    }
    mkdirSync(dirname(copy), { recursive: true })
    writeFileSync(copy, entries.includes(file) ? LIBS + text : text)
  }
}

/**
 * Makes the client's ES modules re-export the declarations of its CommonJS build. TypeScript compares classes with
 * private fields by declaration, so this makes `Client` the same type in both module systems.
 */
export function shareDeclarations(commonJs, esModules) {
  for (const { path } of entriesOf('client')) {
    const file = join(esModules, `${path}.d.ts`)
    writeFileSync(file, `export * from ${quotedPath(file, join(commonJs, `${path}.js`))}\n`)
  }
}

function filesUsedBy(entries) {
  const tsc = join(ROOT, 'node_modules/typescript/bin/tsc')
  const args = [tsc, '--ignoreConfig', '--listFilesOnly', '--module', 'nodenext', ...entries]
  const lines = execFileSync(process.execPath, args, { encoding: 'utf8' }).split('\n')
  return lines.map((line) => normalize(line.trim()))
}

/** The string literal with which `importer` imports `module`. */
function quotedPath(importer, module) {
  const path = relative(dirname(importer), module).replaceAll(sep, '/')
  return path.startsWith('.') ? `'${path}'` : `'./${path}'`
}
