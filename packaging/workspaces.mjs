/** Locates the workspaces' compiled modules. */
import { readFileSync } from 'node:fs'
import { join, posix } from 'node:path'

export const ROOT = join(import.meta.dirname, '..')

/** @param {string} workspace */
export const manifestOf = (workspace) => JSON.parse(readFileSync(join(ROOT, workspace, 'package.json'), 'utf8'))

/**
 * The entry points that a workspace exports. Each has a `specifier` (`@leasehold/client/fence`), and the `path` of its
 * module below `dist`, without the extension (`fence/index`).
 * @param {string} workspace
 */
export function entriesOf(workspace) {
  const { name, exports } = manifestOf(workspace)
  return Object.entries(exports).flatMap(([subpath, target]) => {
    const file = posix.relative('dist', target.default ?? target)
    return file.endsWith('.js') ? { specifier: posix.join(name, subpath), path: file.slice(0, -'.js'.length) } : []
  })
}

/** @param {string} workspace */
export const compiled = (workspace, path = '') => join(ROOT, workspace, 'dist', path)
