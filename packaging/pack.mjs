/**
 * The prepack and postpack hook of the workspaces. `prepack` replaces `dist` with the tarball's contents, including the
 * siblings' code. `restore` puts back the compiler's output, which imports the siblings by name. If `restore` does not
 * run, the next build recreates that output.
 */
import { spawnSync } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { assembleWorkspace } from './assemble.mjs'
import { ROOT } from './workspaces.mjs'

const name = basename(process.cwd())
const dist = join(ROOT, name, 'dist')
const license = join(ROOT, name, 'LICENSE')
const staging = join(ROOT, 'node_modules', '.leasehold')
const compiled = join(staging, `${name}-compiled`)
/** Next to `dist`, so that the paths in source maps stay valid when it is renamed. */
const packed = join(ROOT, name, '.packed')

async function prepack() {
  const { status } = spawnSync(process.execPath, [join(ROOT, 'scripts/build.mjs'), '--force'], { stdio: 'inherit' })
  if (status !== 0) process.exit(1)
  for (const folder of [compiled, packed]) rmSync(folder, { recursive: true, force: true })
  mkdirSync(staging, { recursive: true })
  await assembleWorkspace(name, packed)
  renameSync(dist, compiled)
  renameSync(packed, dist)
  copyFileSync(join(ROOT, 'LICENSE'), license)
}

function restore() {
  rmSync(license, { force: true })
  if (!existsSync(compiled)) return
  rmSync(dist, { recursive: true, force: true })
  renameSync(compiled, dist)
}

if (process.argv[2] === 'prepack') await prepack()
else restore()
