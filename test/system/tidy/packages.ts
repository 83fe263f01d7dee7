/** Lint rules for the dependencies of the published packages. */
import { parseImports } from './imports.js'
import { isSource, type LintRule } from './rule.js'

const EXACT: Readonly<Record<string, { dependencies: string[]; peerDependencies: string[] }>> = {
  'protocol/package.json': { dependencies: ['@msgpack/msgpack'], peerDependencies: [] },
  'client/package.json': {
    dependencies: ['@msgpack/msgpack', 'lru-cache', 'ws'],
    peerDependencies: [],
  },
}

const keys = (value: unknown) => Object.keys((value ?? {}) as object).sort()

export const dependencyRule: LintRule = {
  title: 'the client and the protocol have exactly the expected dependencies',
  rule(path, text) {
    const exact = EXACT[path]
    if (exact === undefined) return []
    const manifest = JSON.parse(text) as Record<string, unknown>
    const lists = {
      dependencies: exact.dependencies,
      peerDependencies: exact.peerDependencies,
      optionalDependencies: [],
    }
    return Object.entries(lists).flatMap(([list, wanted]) =>
      keys(manifest[list]).join() === wanted.join()
        ? []
        : [{ line: 1, message: `${list} must be [${wanted.join(', ')}], not [${keys(manifest[list]).join(', ')}]` }],
    )
  },
  invalid: [
    { path: 'protocol/package.json', text: '{"dependencies":{"@msgpack/msgpack":"1","left-pad":"1"}}' },
    { path: 'protocol/package.json', text: '{}' },
    { path: 'client/package.json', text: '{"dependencies":{"@msgpack/msgpack":"1"}}' },
    {
      path: 'protocol/package.json',
      text: '{"dependencies":{"@msgpack/msgpack":"1"},"optionalDependencies":{"x":"1"}}',
    },
  ],
  valid: [
    { path: 'protocol/package.json', text: '{"dependencies":{"@msgpack/msgpack":"1"}}' },
    { path: 'server/package.json', text: '{"dependencies":{"fastify":"1"}}' },
  ],
}

/**
 * Finds packages that a workspace imports but does not declare, ignoring type imports. A sibling workspace may be a
 * development dependency, because the tarball bundles its code.
 */
export function findUndeclaredImports(workspace: string, files: ReadonlyMap<string, string>): string[] {
  const manifest = JSON.parse(files.get(`${workspace}/package.json`)!) as Record<string, Record<string, string>>
  const siblings = keys(manifest.devDependencies).filter((name) => name.startsWith('@leasehold/'))
  const declared = new Set([...keys(manifest.dependencies), ...siblings, manifest.name])
  const missing: string[] = []
  for (const [path, text] of files) {
    if (!path.startsWith(`${workspace}/`) || !isSource(path)) continue
    for (const { from, typeOnly } of parseImports(text)) {
      if (from.startsWith('.') || from.startsWith('node:') || typeOnly) continue
      const name = from.split('/', from.startsWith('@') ? 2 : 1).join('/')
      if (!declared.has(name)) missing.push(`${path} imports ${name}`)
    }
  }
  return missing
}

/**
 * Finds dependencies that the combined package `leasehold` lacks or declares with another range. It needs all of the
 * client's, and the server's only native one. The server's others are bundled.
 */
export function findMismatchedDependencies(
  files: ReadonlyMap<string, string>,
  workspaces: readonly string[],
): string[] {
  const dependenciesOf = (path: string) =>
    (JSON.parse(files.get(path)!) as { dependencies?: Record<string, string> }).dependencies ?? {}
  const all = dependenciesOf('package.json')
  return workspaces.flatMap((workspace) =>
    Object.entries(dependenciesOf(`${workspace}/package.json`))
      .filter(([name]) => workspace !== 'server' || name === 'level' || name in all)
      .filter(([name, range]) => all[name] !== range)
      .map(([name, range]) => `${workspace} depends on ${name} ${range}, leasehold on ${all[name]}`),
  )
}
