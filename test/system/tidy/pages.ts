/**
 * Lint rules for the Markdown pages: links and file names must resolve, links in a published package must stay inside
 * it, and the module table in ARCHITECTURE.md must match the import rules.
 */
import { dirname, join, normalize } from 'node:path/posix'
import { type ImportPolicy, MODULES } from './imports.js'

type Tree = ReadonlyMap<string, string>

const TOP = /^(?:protocol|server|client|console|test|bench|packaging|scripts|docs)\//

const isPage = (path: string) => path.endsWith('.md')
const withoutBlocks = (text: string) => text.replace(/^```.*?^```/gms, (block) => block.replace(/[^\n]/g, ''))

/** The anchor that GitHub generates for a heading. */
const anchorOf = (heading: string) =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, '')
    .replaceAll(' ', '-')

const headingsOf = (text: string): ReadonlySet<string> =>
  new Set([...withoutBlocks(text).matchAll(/^#+ (.*)$/gm)].map(([, heading = '']) => anchorOf(heading)))

interface Link {
  readonly line: number
  /** Relative to the repository root. For a link that is only an anchor, the page itself. */
  readonly path: string
  readonly anchor: string
}

function parseLinks(page: string, text: string): Link[] {
  return withoutBlocks(text)
    .split('\n')
    .flatMap((row, at) =>
      [...row.matchAll(/\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]*))?\)/g)].map(([, to = '', anchor = '']) => ({
        line: at + 1,
        path: to === '' ? page : normalize(join(dirname(page), to)),
        anchor,
      })),
    )
}

/** Finds broken links, and names of files that do not exist. */
export function findBrokenReferences(tree: Tree): string[] {
  const violations: string[] = []
  for (const [page, text] of tree) {
    if (!isPage(page)) continue
    for (const { line, path, anchor } of parseLinks(page, text)) {
      const target = tree.get(path)
      if (target === undefined) violations.push(`${page}:${line} links to ${path}, which does not exist`)
      else if (anchor !== '' && !headingsOf(target).has(anchor))
        violations.push(`${page}:${line} ${path} has no #${anchor}`)
    }
    for (const [at, row] of withoutBlocks(text).split('\n').entries())
      for (const name of findMissingFiles(tree, page, row))
        violations.push(`${page}:${at + 1} names ${name}, which does not exist`)
  }
  return violations
}

/** Uppercase letters are a wildcard, as in `server/MODULE/limits.ts`. */
function pathExists(tree: Tree, path: string): boolean {
  if (tree.has(path)) return true
  const any = path.replaceAll('.', '\\.').replaceAll(/[A-Z]+/g, '[^/]+')
  const pattern = new RegExp(`^${any}${path.endsWith('/') ? '' : '$'}`)
  return [...tree.keys()].some((file) => pattern.test(file))
}

/** Resolves each name against the root, the page's folder, and the folders named earlier on the same line. */
function findMissingFiles(tree: Tree, page: string, row: string): string[] {
  const folders = ['', dirname(page)]
  return [...row.matchAll(/`([\w./-]+)`/g)].flatMap(([, name = '']) => {
    if (!TOP.test(name) && !name.endsWith('.ts')) return []
    const place = folders.map((folder) => normalize(join(folder, name))).find((path) => pathExists(tree, path))
    if (place !== undefined) folders.push(place.endsWith('/') ? place : dirname(place))
    return place === undefined ? [name] : []
  })
}

/** Finds links from a package's pages to files that the package does not include. */
export function findUnpackagedLinks(tree: Tree, packageRoot: string): string[] {
  const { files } = JSON.parse(tree.get(`${packageRoot}package.json`)!) as { files: readonly string[] }
  const patterns = ['README.md', ...files].map(
    (entry) => new RegExp(`^${packageRoot}${entry.replaceAll('.', '\\.').replaceAll(/\*+/g, '[^/]*')}(?:/|$)`),
  )
  const isPackaged = (path: string) => patterns.some((pattern) => pattern.test(path))
  return [...tree]
    .filter(([path]) => isPage(path) && isPackaged(path))
    .flatMap(([page, text]) =>
      parseLinks(page, text)
        .filter(({ path }) => !isPackaged(path))
        .map(({ line, path }) => `${page}:${line} ${path} is not in the package`),
    )
}

const shortName = (name: string) => name.replace('server/', '')

function describeImports({ modules, types }: ImportPolicy): string {
  if (modules.includes('*')) return 'all'
  const typeModules = types.filter((name) => name.startsWith('server/')).map(shortName)
  const parts = [modules.map(shortName).join(', '), typeModules.length > 0 ? `types of ${typeModules.join(', ')}` : '']
  return parts.filter((part) => part !== '').join('; ') || '-'
}

/** Finds server modules whose row in ARCHITECTURE.md is missing or disagrees with `MODULES`. */
export function findModuleTableErrors(tree: Tree): string[] {
  // The table of tiers precedes it.
  const page = tree.get('ARCHITECTURE.md')!.split('## Modules').at(-1)!
  return Object.entries(MODULES).flatMap(([name, policy]) => {
    const exists = name.startsWith('server/') && [...tree.keys()].some((path) => path.startsWith(`${name}/`))
    if (!exists || name === 'server/bin') return []
    const row = page.split('\n').find((line) => new RegExp(`^\\| \\[?\`${shortName(name)}/\``).test(line))
    const expected = describeImports({ ...policy, types: policy.types.filter((entry) => moduleExists(tree, entry)) })
    const documented = row?.split('|').at(-2)?.trim()
    return documented === expected ? [] : [`${name} imports "${expected}", but its row lists "${documented}"`]
  })
}

const moduleExists = (tree: Tree, name: string) => [...tree.keys()].some((path) => path.startsWith(`${name}/`))
