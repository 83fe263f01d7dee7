/** The copies of the version. Its source is the root package.json. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { manifestOf, ROOT } from './workspaces.mjs'

/** In the name of a release file or an image, and in the README's status. */
const IN_EXAMPLES = /(?<=\bleasehold(?:-client|-server|-chart|-go)?[-:]|\bthis is version )\d+\.\d+\.\d+/g
const IN_MANIFESTS = /(?<="name": "(?:leasehold|@leasehold\/\w+)",\s+"version": ")[^"]+/g

/** The pages whose examples name the current version. */
export const versionedPages = () =>
  globSync(['README.md', '{python,go}/README.md', '{docs,examples,deploy}/**/*.md'], {
    cwd: ROOT,
    exclude: ['**/node_modules/**', 'docs/appendix/older-releases.md'],
  })

/**
 * Rejects prereleases, which npm and Python spell differently.
 * @param {string} version
 */
export function checkVersion(version) {
  if (!/^\d+\.\d+\.\d+$/.test(version))
    throw new Error(`cannot use version "${version}": it must be MAJOR.MINOR.PATCH, without a prerelease suffix`)
}

/**
 * The files that have another version than `version`, each with its corrected text.
 * @param {string} version
 * @returns {{ path: string, text: string }[]}
 */
export function outdatedCopies(version) {
  /** @type {string[]} */
  const workspaces = manifestOf('.').workspaces
  const copies = [
    { paths: ['package-lock.json', ...workspaces.map((name) => `${name}/package.json`)], pattern: IN_MANIFESTS },
    { paths: ['python/src/leasehold/__init__.py'], pattern: /(?<=^__version__ = ")[^"]+/gm },
    { paths: ['deploy/helm/leasehold/Chart.yaml'], pattern: /(?<=^(?:version|appVersion): ).+/gm },
    { paths: versionedPages(), pattern: IN_EXAMPLES },
  ]
  return copies.flatMap(({ paths, pattern }) =>
    paths.flatMap((path) => {
      const current = readFileSync(join(ROOT, path), 'utf8')
      const text = current.replaceAll(pattern, version)
      return text === current ? [] : { path, text }
    }),
  )
}
