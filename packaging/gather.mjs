/**
 * Makes a package self-contained. In the repository, workspaces import each other by name, such as
 * `@leasehold/protocol`, but an installed package must include that code. So its modules, and those they reach in
 * sibling workspaces, are copied into one folder with relative imports. Nothing is bundled, so each module exists once.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, relative, sep } from 'node:path'
import { isComment, reachable, SPECIFIER } from './reachable.mjs'

export const ROOT = join(import.meta.dirname, '..')
const SIBLING = /^@leasehold\/(\w+)(\/\w+)?$/

/** Matches comments on their own lines. */
const COMMENTS = /^[ \t]*(?:\/\*\*[\s\S]*?\*\/[ \t]*|\/\/ .*)\n/gm
/** The server, and the parts of the protocol whose types the client does not export. */
const INTERNAL = /^(?:server|protocol\/dist\/(?!(?:pool|quota)\/spec\.|errors\.|history\/|validate\/))/

export const readJson = (...path) => JSON.parse(readFileSync(join(ROOT, ...path), 'utf8'))
export const typesOf = (module) => module.replace(/\.js$/, '.d.ts')

/** The compiled modules that a workspace's `exports` point to. */
export function entriesOf(name) {
  const targets = Object.values(readJson(name, 'package.json').exports).map((target) => target.default ?? target)
  return targets.filter((target) => target.endsWith('.js')).map((target) => join(ROOT, name, target))
}

/**
 * Copies `files` (modules or declarations) and everything they use into `into`. `places` maps each workspace to its
 * subfolder there, such as `{ client: '.', protocol: 'protocol' }`. The workspaces in `provided` are imported from their
 * subfolders, but not copied.
 */
export function gather(into, files, places, provided = []) {
  const placeOf = (file) => {
    const [name, , ...rest] = relative(ROOT, file).split(sep)
    return join(into, places[name], ...rest)
  }
  const resolve = (name, from) => {
    const module = moduleOf(name, from)
    if (module === null || provided.includes(workspaceOf(module))) return null
    return from.endsWith('.d.ts') ? typesOf(module) : module
  }
  const isOwn = (file) => places[workspaceOf(file)] === '.'
  for (const [file, compiled] of reachable(files, resolve, isOwn)) {
    const source = compiled.replace(/^\/\/# sourceMappingURL=.*\n?/m, '')
    // Declarations keep their comments for editors, except internal ones that are only embedded in this package.
    const isInternal = !isOwn(file) && INTERNAL.test(relative(ROOT, file).split(sep).join('/'))
    const text = file.endsWith('.d.ts') && !isInternal ? source : source.replace(COMMENTS, '')
    const rewritten = text.replace(SPECIFIER, (found, before, quote, name, at) => {
      // Examples in comments keep the package names that users write.
      const module = isComment(text.slice(text.lastIndexOf('\n', at) + 1, at)) ? null : moduleOf(name, file)
      return module === null ? found : `${before}${quote}${pathTo(placeOf(module), placeOf(file))}${quote}`
    })
    write(placeOf(file), reindent(rewritten, !isOwn(file) && workspaceOf(file) === 'server'))
  }
}

/**
 * Replaces the compiler's four-space indents with tabs, which compress better, unless a template literal may span
 * lines. The server that `testing` embeds is not indented at all.
 */
export function reindent(code, isEmbeddedServer) {
  if (code.split('\n').some((line) => !isComment(line) && line.split('`').length % 2 === 0)) return code
  return code.replace(/^(?: {4})+/gm, (indent) => (isEmbeddedServer ? '' : '\t'.repeat(indent.length / 4)))
}

const workspaceOf = (file) => relative(ROOT, file).split(sep)[0]

/** Resolves the specifier `name` in the file `from` to a compiled module. Returns null for a third-party package. */
function moduleOf(name, from) {
  if (/^\.\.?\/.*\.c?js$/.test(name)) return join(dirname(from), name)
  const [, sibling, entry = ''] = SIBLING.exec(name) ?? []
  if (sibling === undefined) return null
  const target = readJson(sibling, 'package.json').exports[`.${entry}`]
  return join(ROOT, sibling, target.default ?? target)
}

/** The relative specifier with which `from` imports `module`. */
export function pathTo(module, from) {
  const path = relative(dirname(from), module).split(sep).join('/')
  return path.startsWith('.') ? path : `./${path}`
}

export function write(file, text) {
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text)
}
