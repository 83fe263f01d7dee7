/**
 * Makes a package whole. In this repository the packages import each other by name, as `@leasehold/protocol`; who installs
 * one has to get that code along. So a package's modules, and what they reach in its siblings, are copied into one
 * folder, where all these imports are relative. Nothing is bundled: each module exists once, whoever imports it.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, sep } from 'node:path'

export const ROOT = join(import.meta.dirname, '..')
const SIBLING = /^@leasehold\/(\w+)(\/\w+)?$/
/** Where a module names another: `from '…'`, `import '…'`, `import('…')`, and `new URL('…')` for what it starts. */
const NAMED = /(\bfrom |\bimport |\bimport\(|\bnew URL\()(['"])([^'"\n]+)\2/g

/** Comments on lines of their own. Readers have them in the types, and in the repository. */
const COMMENTS = /^[ \t]*(?:\/\*\*[\s\S]*?\*\/[ \t]*|\/\/ .*)\n/gm

export const readJson = (...path) => JSON.parse(readFileSync(join(ROOT, ...path), 'utf8'))
export const typesOf = (module) => module.replace(/\.js$/, '.d.ts')

/** The compiled modules behind all that a package exports. */
export function entriesOf(name) {
  const targets = Object.values(readJson(name, 'package.json').exports).map((target) => target.default ?? target)
  return targets.filter((target) => target.endsWith('.js')).map((target) => join(ROOT, name, target))
}

/**
 * Copies `files` (modules, or their types) and all that they reach into `into`. `places` says in which folder there the
 * compiled code of each package stands, as `{ client: '.', protocol: 'protocol' }`.
 */
export function gather(into, files, places) {
  const placeOf = (file) => {
    const [name, , ...rest] = relative(ROOT, file).split(sep)
    return join(into, places[name], ...rest)
  }
  // A set that grows while it is walked is walked to its end.
  const reached = new Set(files)
  for (const file of reached) {
    const whole = readFileSync(file, 'utf8').replace(/^\/\/# sourceMappingURL=.*\n?/m, '')
    const text = file.endsWith('.d.ts') ? whole : whole.replace(COMMENTS, '')
    const made = text.replace(NAMED, (found, before, quote, name, at) => {
      // An example in a comment is for readers, and names packages as they would.
      const module = isComment(text, at) ? null : moduleOf(name, file)
      if (module === null) return found
      reached.add(file.endsWith('.d.ts') ? typesOf(module) : module)
      return `${before}${quote}${pathTo(placeOf(module), placeOf(file))}${quote}`
    })
    write(placeOf(file), made)
  }
}

/** The compiled module that is called `name` in `from`; null for a package of somebody else. */
function moduleOf(name, from) {
  if (/^\.\.?\/.*\.c?js$/.test(name)) return join(dirname(from), name)
  const [, sibling, entry = ''] = SIBLING.exec(name) ?? []
  if (sibling === undefined) return null
  const target = readJson(sibling, 'package.json').exports[`.${entry}`]
  return join(ROOT, sibling, target.default ?? target)
}

const isComment = (text, at) => /^\s*(?:\*|\/)/.test(text.slice(text.lastIndexOf('\n', at) + 1, at))

/** How `from` imports `module`. */
export function pathTo(module, from) {
  const path = relative(dirname(from), module).split(sep).join('/')
  return path.startsWith('.') ? path : `./${path}`
}

export function write(file, text) {
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
}
