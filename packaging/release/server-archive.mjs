/** Builds the server archive: the npm package without its library, with the running Node.js and LevelDB's binary. */
import { chmodSync, cpSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { ROOT } from '../workspaces.mjs'
import { nodeLicense } from './prerequisites.mjs'
import { createArchive, run } from './programs.mjs'

/**
 * @param {import('./main.mjs').Release} release
 * @param {string} npmPackage A folder with the contents of the `leasehold` tarball.
 */
export async function buildServerArchive({ version, scratch, output }, npmPackage) {
  const name = `leasehold-server-${version}-${process.platform}-${process.arch}`
  const home = join(scratch, name)
  cpSync(npmPackage, home, { recursive: true })
  for (const library of ['dist/client', 'dist/cjs']) rmSync(join(home, library), { recursive: true })
  writeFileSync(join(home, 'package.json'), `${JSON.stringify({ name: 'leasehold', version, type: 'module' })}\n`)
  await copyLevel(home)
  // Outside bin/, which users may add to their PATH.
  cpSync(process.execPath, join(home, 'runtime/node'))
  cpSync(/** @type {string} */ (nodeLicense()), join(home, 'runtime/LICENSE'), { dereference: true })
  cpSync(join(import.meta.dirname, 'launcher.sh'), join(home, 'bin/leasehold'))
  chmodSync(join(home, 'bin/leasehold'), 0o755)
  await run(home, join(home, 'runtime/node'), '--eval', "require('level')")
  await run(home, join(home, 'bin/leasehold'), '--version')
  await createArchive(home, join(output, `${name}.tar.gz`))
}

/**
 * Copies the only dependency that is not bundled, without the binaries of other platforms.
 * @param {string} home
 */
async function copyLevel(home) {
  const addon = join(ROOT, 'node_modules/classic-level/')
  /** @type {string} */
  const binary = createRequire(addon)('node-gyp-build').path(addon)
  /** @param {string} path */
  const filter = (path) => !path.startsWith(join(addon, 'prebuilds')) || `${binary}/`.startsWith(`${path}/`)
  /** @type {{ location: string }[]} */
  const packages = JSON.parse(await run(ROOT, 'npm', 'query', '--package-lock-only', '#level, #level *'))
  for (const { location } of packages)
    cpSync(join(ROOT, location), join(home, location), { recursive: true, dereference: true, filter })
}
