/**
 * Finds the modules that a package needs, by following imports from its entry points. A re-export is followed only if
 * something imports one of its names, so an index file does not pull in its whole folder. A module that is loaded for
 * its side effects must therefore be imported, not re-exported.
 */
import { readFileSync } from 'node:fs'

/** Matches module specifiers: `from '…'`, `import '…'`, `import('…')`, and `new URL('…')` for child processes. */
export const SPECIFIER = /(\bfrom |\bimport |\bimport\(|\bnew URL\()(['"])([^'"\n]+)\2/g
export const isComment = (line) => /^\s*(?:\*|\/)/.test(line)

// The compiler writes each import and re-export on one line.
const NAME_LIST = /^(?:import|export) (?:type )?\{([^}]*)\}/
const REEXPORT = /^export (?:type )?(?:\*|\{[^}]*\}) from /
const DECLARATION = /^export (?:declare |abstract |async )*(?:const|class|function\*?|interface|type) (\w+)/
const ALL = '*'

/**
 * Returns the text of each needed file, by path, without its unused re-exports. `resolve(specifier, from)` returns the
 * imported file, or null to ignore it. If `keepsAllExports(file)`, no re-export of that file is removed.
 */
export function reachable(entries, resolve, keepsAllExports) {
  const parsed = new Map()
  const moduleOf = (file) => parsed.get(file) ?? parsed.set(file, parse(file, resolve)).get(file)
  const provides = ({ target, names }, name) =>
    names === null ? isExported(target, name) : names.some(({ alias }) => alias === name)
  const isExported = (file, name) =>
    moduleOf(file).declared.has(name) || moduleOf(file).reexports.some((link) => provides(link, name))

  const neededNames = new Map()
  const followed = new Set()
  const follow = (link, name) => {
    followed.add(link)
    need(link.target, link.names?.map((imported) => imported.name) ?? [name])
  }
  function need(file, names) {
    const { imports, reexports } = moduleOf(file)
    if (!neededNames.has(file)) {
      neededNames.set(file, new Set())
      for (const link of imports) follow(link, ALL)
    }
    for (const wanted of keepsAllExports(file) ? [ALL] : names) {
      // A name in a form that `parse` does not know could come from any re-export.
      const name = wanted !== ALL && isExported(file, wanted) ? wanted : ALL
      if (neededNames.get(file).has(name)) continue
      neededNames.get(file).add(name)
      for (const link of reexports) if (name === ALL || provides(link, name)) follow(link, name)
    }
  }
  for (const entry of entries) need(entry, [ALL])

  const textOf = ({ lines, reexports }) => {
    const unused = new Set(reexports.filter((link) => !followed.has(link)).map(({ line }) => line))
    return lines.filter((line) => !unused.has(line)).join('\n')
  }
  return new Map([...neededNames.keys()].map((file) => [file, textOf(moduleOf(file))]))
}

/** Lists a module's imports, re-exports and own exports. A link's `names` are null unless the statement lists them. */
function parse(file, resolve) {
  const module = { lines: readFileSync(file, 'utf8').split('\n'), imports: [], reexports: [], declared: new Set() }
  for (const line of module.lines) {
    if (isComment(line)) continue
    const declared = DECLARATION.exec(line)?.[1]
    if (declared !== undefined) module.declared.add(declared)
    for (const { 0: found, 3: specifier, index } of line.matchAll(SPECIFIER)) {
      const target = resolve(specifier, file)
      if (target === null) continue
      const links = REEXPORT.test(line) ? module.reexports : module.imports
      // An inferred type is written as `import('…').Name`.
      const name = file.endsWith('.d.ts') ? /^\)\.(\w+)/.exec(line.slice(index + found.length))?.[1] : undefined
      links.push({ line, target, names: name === undefined ? namesOf(line) : [{ name, alias: name }] })
    }
  }
  return module
}

function namesOf(line) {
  const list = NAME_LIST.exec(line)?.[1]
  if (list === undefined) return null
  return [...list.matchAll(/(?:type )?([\w$]+)(?: as ([\w$]+))?/g)].map(([, name, alias = name]) => ({ name, alias }))
}
