/** Builds and checks the packages for npm, Python and Helm. Each is built from a copy, which gets the addresses. */
import { appendFileSync, cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { manifestOf, ROOT } from '../workspaces.mjs'
import { withAbsoluteLinks } from './addresses.mjs'
import { createArchive, run } from './programs.mjs'
import { pythonFiles, SOURCE_NAME } from './python-name.mjs'

/** @import { Release } from './main.mjs' */

// Only a release installs these, so that a clone's install stays small.
const PUBLINT = 'publint@0.3.25'
const PYTHON_TOOLS = ['build==1.6.1', 'setuptools==84.0.0', 'twine==7.0.0']
/** Fields of a manifest that work only in a clone. */
const CLONE_FIELDS = ['scripts', 'workspaces', 'imports', 'devDependencies', 'overrides', 'allowScripts']

/**
 * @param {string} path
 * @param {(text: string) => string} change
 */
const edit = (path, change) => writeFileSync(path, change(readFileSync(path, 'utf8')))

/**
 * Returns a folder with the tarball's contents.
 * @param {Release} release
 * @param {string} folder The package's folder in the repository.
 */
export async function buildNpmPackage({ version, repository, scratch, output }, folder) {
  const manifest = manifestOf(folder)
  const name = manifest.name.replace('@', '').replace('/', '-')
  const tarball = `${name}-${version}.tgz`
  const copy = join(scratch, 'npm', name)
  mkdirSync(copy, { recursive: true })
  await run(join(ROOT, folder), 'npm', 'pack', '--ignore-scripts=false', '--pack-destination', scratch)
  await run(copy, 'tar', '-xzf', join(scratch, tarball), '--strip-components=1')

  for (const field of CLONE_FIELDS) delete manifest[field]
  if (repository !== undefined) {
    // npm's provenance requires it.
    manifest.repository = { type: 'git', url: `git+${repository}.git`, ...(folder !== '.' && { directory: folder }) }
    edit(join(copy, 'README.md'), (text) => withAbsoluteLinks(text, { repository, version, folder }))
  }
  writeFileSync(join(copy, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`)
  await run(copy, 'npm', 'pack', '--pack-destination', output)

  await run(output, 'npm', 'exec', '--yes', '--', PUBLINT, '--strict', tarball)
  // Without --force, even a dry run fails once this version or a later one is published.
  await run(output, 'npm', 'publish', '--dry-run', '--force', `./${tarball}`)
  return copy
}

/**
 * Returns a copy of the Python project with the release's name and addresses.
 * @param {Release} release
 */
export function copyPythonProject({ version, repository, pypiName, scratch }) {
  const copy = join(scratch, 'python')
  for (const path of ['LICENSE', 'README.md', 'pyproject.toml', 'src/leasehold'])
    cpSync(join(ROOT, 'python', path), join(copy, path), { recursive: true })
  if (pypiName !== undefined) {
    edit(join(copy, 'pyproject.toml'), (text) => text.replace(`\nname = "${SOURCE_NAME}"`, `\nname = "${pypiName}"`))
    const [before, after] = [pythonFiles(SOURCE_NAME, version), pythonFiles(pypiName, version)]
    edit(join(copy, 'README.md'), (text) => text.replaceAll(before.wheel, after.wheel))
  }
  if (repository !== undefined) {
    appendFileSync(join(copy, 'pyproject.toml'), `\n[project.urls]\nRepository = ${JSON.stringify(repository)}\n`)
    edit(join(copy, 'README.md'), (text) => withAbsoluteLinks(text, { repository, version, folder: 'python' }))
  }
  return copy
}

/** @param {Release} release */
export async function buildPythonPackages(release) {
  const { version, pypiName, scratch, output } = release
  const copy = copyPythonProject(release)
  const python = join(scratch, 'venv/bin/python')
  await run(scratch, 'python3', '-m', 'venv', 'venv')
  await run(scratch, python, '-m', 'pip', 'install', '--no-compile', ...PYTHON_TOOLS)
  await run(copy, python, '-m', 'build', '--no-isolation', '--outdir', output)
  const files = Object.values(pythonFiles(pypiName ?? SOURCE_NAME, version))
  await run(output, python, '-m', 'twine', 'check', '--strict', ...files)
}

/**
 * A chart without dependencies is a plain archive, so this needs no Helm. Its usual file name is the npm tarball's.
 * @param {Release} release
 */
export async function buildChart({ version, image, scratch, output }) {
  const copy = join(scratch, 'chart/leasehold')
  cpSync(join(ROOT, 'deploy/helm/leasehold'), copy, { recursive: true })
  cpSync(join(ROOT, 'LICENSE'), join(copy, 'LICENSE'))
  if (image !== undefined)
    edit(join(copy, 'values.yaml'), (text) => text.replace(/(?: {2}#.*\n)*( {2}repository:) ""/, `$1 ${image}`))
  await createArchive(copy, join(output, `leasehold-chart-${version}.tgz`))
}
