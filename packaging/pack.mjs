/**
 * The prepack and postpack hook of the workspaces. `prepack` replaces `dist` with the tarball's contents, including the
 * siblings' code. `restore` puts back the compiler's output, which imports the siblings by name. If `restore` does not
 * run, the next build recreates that output.
 */
import { spawnSync } from 'node:child_process'
import { copyFileSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { basename, join } from 'node:path'
import { assembleCommonJs, assembleWorkspace } from './assemble.mjs'
import { ROOT } from './gather.mjs'

const name = basename(process.cwd())
const dist = join(ROOT, name, 'dist')
const license = join(ROOT, name, 'LICENSE')
const staging = join(ROOT, 'node_modules', '.leasehold')
const compiled = join(staging, `${name}-compiled`)
const packed = join(staging, `${name}-packed`)

async function prepack() {
  // Keep stdout clean: npm may have been asked to print JSON there.
  const { status } = spawnSync('npx tsc -b server client/testing', { cwd: ROOT, stdio: ['ignore', 2, 2], shell: true })
  if (status !== 0) process.exit(1)
  for (const folder of [compiled, packed]) rmSync(folder, { recursive: true, force: true })
  mkdirSync(staging, { recursive: true })
  if (name === 'client') assembleCommonJs()
  if (name === 'server') await import('../console/build.mjs')
  assembleWorkspace(name, packed)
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
