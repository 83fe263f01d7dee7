/**
 * Makes a package self-contained. In the repository, workspaces import each other by name, such as
 * `@leasehold/protocol`, but an installed package must include that code. So its modules, and those they reach in
 * sibling workspaces, are copied into one folder with relative imports. Nothing is bundled, so each module exists once.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, sep } from 'node:path'

export const ROOT = join(import.meta.dirname, '..')
const SIBLING = /^@leasehold\/(\w+)(\/\w+)?$/
/** Matches module specifiers: `from '…'`, `import '…'`, `import('…')`, and `new URL('…')` for child processes. */
const SPECIFIER = /(\bfrom |\bimport |\bimport\(|\bnew URL\()(['"])([^'"\n]+)\2/g

/** Matches comments on their own lines. */
const COMMENTS = /^[ \t]*(?:\/\*\*[\s\S]*?\*\/[ \t]*|\/\/ .*)\n/gm

export const readJson = (...path) => JSON.parse(readFileSync(join(ROOT, ...path), 'utf8'))
export const typesOf = (module) => module.replace(/\.js$/, '.d.ts')

/** The compiled modules that a workspace's `exports` point to. */
export function entriesOf(name) {
  const targets = Object.values(readJson(name, 'package.json').exports).map((target) => target.default ?? target)
  return targets.filter((target) => target.endsWith('.js')).map((target) => join(ROOT, name, target))
}

/**
 * Copies `files` (modules or declarations) and everything they import into `into`. `places` maps each workspace to its
 * subfolder there, such as `{ client: '.', protocol: 'protocol' }`.
 */
export function gather(into, files, places) {
  const placeOf = (file) => {
    const [name, , ...rest] = relative(ROOT, file).split(sep)
    return join(into, places[name], ...rest)
  }
  // Iterating over a Set also visits the items added during the iteration.
  const reached = new Set(files)
  for (const file of reached) {
    const source = readFileSync(file, 'utf8').replace(/^\/\/# sourceMappingURL=.*\n?/m, '')
    // Declarations keep their comments for editors, except those of a server that is only embedded for `testing`.
    const isEmbeddedServer = places.server !== '.' && file.startsWith(join(ROOT, 'server', sep))
    const text = file.endsWith('.d.ts') && !isEmbeddedServer ? source : source.replace(COMMENTS, '')
    const rewritten = text.replace(SPECIFIER, (found, before, quote, name, at) => {
      // Examples in comments keep the package names that users write.
      const module = isComment(text, at) ? null : moduleOf(name, file)
      if (module === null) return found
      reached.add(file.endsWith('.d.ts') ? typesOf(module) : module)
      return `${before}${quote}${pathTo(placeOf(module), placeOf(file))}${quote}`
    })
    write(placeOf(file), rewritten)
  }
}

/** Resolves the specifier `name` in the file `from` to a compiled module. Returns null for a third-party package. */
function moduleOf(name, from) {
  if (/^\.\.?\/.*\.c?js$/.test(name)) return join(dirname(from), name)
  const [, sibling, entry = ''] = SIBLING.exec(name) ?? []
  if (sibling === undefined) return null
  const target = readJson(sibling, 'package.json').exports[`.${entry}`]
  return join(ROOT, sibling, target.default ?? target)
}

const isComment = (text, at) => /^\s*(?:\*|\/)/.test(text.slice(text.lastIndexOf('\n', at) + 1, at))

/** The relative specifier with which `from` imports `module`. */
export function pathTo(module, from) {
  const path = relative(dirname(from), module).split(sep).join('/')
  return path.startsWith('.') ? path : `./${path}`
}

export function write(file, text) {
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
}
