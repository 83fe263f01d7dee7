/** A small tmpfs volume that a test can fill up. Requires root on Linux. */
import { spawnSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { atExit } from './exit-hooks.js'

const MB = 192
const CHUNK_BYTES = 65_536

/** Returns why a volume cannot be mounted here, or null if it can. */
export function smallDiskMissing(): string | null {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'a small volume needs root on Linux'
  const folder = mkdtempSync(join(tmpdir(), 'leasehold-mount-'))
  const { status, stderr } = mount(folder)
  if (status === 0) spawnSync('umount', [folder])
  rmSync(folder, { recursive: true })
  return status === 0 ? null : `a small volume cannot be mounted: ${stderr}`
}

const mount = (folder: string) =>
  spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${MB}m`, 'leasehold-chaos', folder], { encoding: 'utf8' })

export class SmallDisk {
  readonly #folder: string
  readonly #filler: string
  readonly #cancelExitHook: () => void
  #closed = false

  /** Mounts the volume over `folder`, or throws. */
  constructor(folder: string) {
    this.#folder = folder
    this.#filler = join(folder, 'filler')
    const { status, stderr } = mount(folder)
    if (status !== 0) throw new Error(`mount: ${stderr}`)
    this.#cancelExitHook = atExit(() => spawnSync('umount', ['-l', folder]))
  }

  /** Writes until the volume is full. */
  fill(): void {
    const file = openSync(this.#filler, 'a')
    try {
      for (const bytes of [CHUNK_BYTES, 512]) while (tryWrite(file, Buffer.alloc(bytes))) {}
    } finally {
      closeSync(file)
    }
  }

  free(): void {
    if (!this.#closed) rmSync(this.#filler, { force: true })
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#cancelExitHook()
    spawnSync('umount', [this.#folder])
  }
}

function tryWrite(file: number, bytes: Buffer): boolean {
  try {
    return writeSync(file, bytes) > 0
  } catch {
    return false
  }
}
