/**
 * Lint rules for the Markdown pages: links and file names must resolve, links in a published package must stay inside
 * it, and the module table in ARCHITECTURE.md must match the import rules.
 */
import { dirname, join, normalize } from 'node:path/posix'
import { ROOMS, type Room } from './imports.js'

type Tree = ReadonlyMap<string, string>

const TOP = /^(?:protocol|server|client|test|bench|packaging|scripts|docs)\//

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

function linksOf(page: string, text: string): Link[] {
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
export function astray(tree: Tree): string[] {
  const found: string[] = []
  for (const [page, text] of tree) {
    if (!isPage(page)) continue
    for (const { line, path, anchor } of linksOf(page, text)) {
      const target = tree.get(path)
      if (target === undefined) found.push(`${page}:${line} links to ${path}, which does not exist`)
      else if (anchor !== '' && !headingsOf(target).has(anchor)) found.push(`${page}:${line} ${path} has no #${anchor}`)
    }
    for (const [at, row] of withoutBlocks(text).split('\n').entries())
      for (const name of strangers(tree, page, row)) found.push(`${page}:${at + 1} names ${name}, which does not exist`)
  }
  return found
}

/** Uppercase letters are a wildcard, as in `server/MODULE/limits.ts`. */
function isThere(tree: Tree, path: string): boolean {
  if (tree.has(path)) return true
  const any = path.replaceAll('.', '\\.').replaceAll(/[A-Z]+/g, '[^/]+')
  const pattern = new RegExp(`^${any}${path.endsWith('/') ? '' : '$'}`)
  return [...tree.keys()].some((file) => pattern.test(file))
}

/** Resolves each name against the root, the page's folder, and the folders named earlier on the same line. */
function strangers(tree: Tree, page: string, row: string): string[] {
  const folders = ['', dirname(page)]
  return [...row.matchAll(/`([\w./-]+)`/g)].flatMap(([, name = '']) => {
    if (!TOP.test(name) && !name.endsWith('.ts')) return []
    const place = folders.map((folder) => normalize(join(folder, name))).find((path) => isThere(tree, path))
    if (place !== undefined) folders.push(place.endsWith('/') ? place : dirname(place))
    return place === undefined ? [name] : []
  })
}

/** Finds links from a package's pages to files that the package does not include. */
export function leftBehind(tree: Tree, home: string): string[] {
  const { files } = JSON.parse(tree.get(`${home}package.json`)!) as { files: readonly string[] }
  const patterns = ['README.md', ...files].map(
    (one) => new RegExp(`^${home}${one.replaceAll('.', '\\.').replaceAll(/\*+/g, '[^/]*')}(?:/|$)`),
  )
  const brought = (path: string) => patterns.some((pattern) => pattern.test(path))
  return [...tree]
    .filter(([path]) => isPage(path) && brought(path))
    .flatMap(([page, text]) =>
      linksOf(page, text)
        .filter(({ path }) => !brought(path))
        .map(({ line, path }) => `${page}:${line} ${path} is not in the package`),
    )
}

const PLAIN = (name: string) => name.replace('server/', '')

function importsOf({ rooms, types }: Room): string {
  if (rooms.includes('*')) return 'all'
  const of = types.filter((name) => name.startsWith('server/')).map(PLAIN)
  const parts = [rooms.map(PLAIN).join(', '), of.length > 0 ? `types of ${of.join(', ')}` : '']
  return parts.filter((part) => part !== '').join('; ') || '-'
}

/** Finds server modules whose row in ARCHITECTURE.md is missing or disagrees with `MODULES`. */
export function misdrawn(tree: Tree): string[] {
  const page = tree.get('ARCHITECTURE.md')!
  return Object.entries(ROOMS).flatMap(([name, room]) => {
    const there = name.startsWith('server/') && [...tree.keys()].some((path) => path.startsWith(`${name}/`))
    if (!there || name === 'server/bin') return []
    const row = page.split('\n').find((line) => new RegExp(`^\\| \\[?\`${PLAIN(name)}/\``).test(line))
    const wanted = importsOf({ ...room, types: room.types.filter((one) => isRoom(tree, one)) })
    const told = row?.split('|').at(-2)?.trim()
    return told === wanted ? [] : [`${name} imports "${wanted}", and its row says "${told}"`]
  })
}

const isRoom = (tree: Tree, name: string) => [...tree.keys()].some((path) => path.startsWith(`${name}/`))
