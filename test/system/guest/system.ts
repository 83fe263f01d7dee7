/** The guest's kernel and root disk: Debian with systemd, Docker and Compose. They are created once, and then cached. */
import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { copyFileSync, existsSync, mkdirSync, renameSync, rmSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'

/** The first release with Compose 2. */
const DEBIAN = 'trixie'
const PACKAGES =
  'linux-image-cloud-amd64,systemd-sysv,dbus,docker.io,docker-cli,docker-compose,apparmor,curl,openssl,libatomic1'
const CACHE = join(process.env.XDG_CACHE_HOME || join(homedir(), '.cache'), 'leasehold-guest')

const run = (program: string, ...args: string[]) => promisify(execFile)(program, args, { maxBuffer: 2 ** 26 })

/** Writes a sparse disk image with the contents of `folder`. */
export async function createDisk(folder: string, file: string): Promise<void> {
  await run('mkfs.ext4', '-q', '-d', folder, file, '8G')
}

/** Returns a folder with `vmlinuz` and `root.ext4`. Needs root and debootstrap, unless it is cached. */
export async function systemFolder(progress: (step: string) => void): Promise<string> {
  const cached = join(CACHE, `${DEBIAN}-${createHash('sha256').update(PACKAGES).digest('hex').slice(0, 8)}`)
  if (existsSync(cached)) return cached
  progress(`creating ${cached}, which takes a few minutes`)
  const folder = `${cached}.${process.pid}`
  const root = join(folder, 'root')
  mkdirSync(root, { recursive: true })
  try {
    // In its own mount namespace, so that an interrupted run leaves no /proc mounted in the folder.
    await run('unshare', '--mount', 'debootstrap', '--variant=minbase', `--include=${PACKAGES}`, DEBIAN, root)
    copyFileSync(join(root, 'vmlinuz'), join(folder, 'vmlinuz'))
    // The last two are copies of this machine's.
    for (const path of ['var/cache/apt', 'var/lib/apt/lists', 'etc/hostname', 'etc/resolv.conf'])
      rmSync(join(root, path), { recursive: true, force: true })
    await createDisk(root, join(folder, 'root.ext4'))
    rmSync(root, { recursive: true })
    renameSync(folder, cached)
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
  return cached
}
