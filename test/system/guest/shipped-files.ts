/** Builds what a user brings to a host: the server archive, the image and compose.yaml. */
import { copyFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildServerArchive } from '#packaging/release/server-archive.mjs'
import { manifestOf, ROOT } from '#packaging/workspaces.mjs'
import { compiledRepository, emptyFolder, pack, run } from '../../packaging/fixture.js'
import { baseRootFolder } from '../repo/base-image.js'
import { Image } from '../repo/image.js'
import { createDisk } from './system.js'

const { version } = manifestOf('.') as { version: string }
/** The archive's name without .tar.gz, and its directory. */
export const ARCHIVE = `leasehold-server-${version}-linux-x64`

/** Returns a disk image with the archive, image.tar and compose.yaml. */
export async function shippedDisk(progress: (step: string) => void): Promise<string> {
  const [output, npmPackage, folder] = [emptyFolder(), emptyFolder(), emptyFolder()]
  progress('building the server archive')
  await run(npmPackage, 'tar', '-xzf', await pack(await compiledRepository()), '--strip-components=1')
  await buildServerArchive({ version, scratch: emptyFolder(), output }, npmPackage)

  const base = await baseRootFolder(progress)
  progress('building the image')
  await new Image({ base, folder, prefix: [] }).build()
  const store = ['--root', join(folder, 'store'), '--runroot', join(folder, 'run'), '--storage-driver', 'vfs']
  await run(output, 'buildah', ...store, 'push', 'leasehold', 'docker-archive:image.tar:leasehold:latest')

  copyFileSync(join(ROOT, 'compose.yaml'), join(output, 'compose.yaml'))
  const disk = join(folder, 'shipped.ext4')
  await createDisk(output, disk)
  return disk
}
