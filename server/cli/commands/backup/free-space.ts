/**
 * Frees space in a full backup directory, one file at a time and only when a write has failed.
 *
 * Invariant: each cluster's newest intact backup is never deleted. It is found by reading the files, before any backup
 * of that cluster is deleted. Other clusters' backups go last: after a restore, they may be all that the volume holds.
 */
import { createReadStream } from 'node:fs'
import { lstat, rm, statfs } from 'node:fs/promises'
import { join } from 'node:path'
import { backupsByCluster, idlePartials, listFiles } from './directory.js'

/** Once the volume is full, a partial file that was not written to for this long counts as abandoned. */
const PARTIAL_IDLE_MS = 120_000
/** `prepare` allows for a backup that is this many times as large as the last. */
const GROWTH_MAX = 2

export class SpaceFreer {
  readonly #directory: string
  readonly #conditions = new Map<string, Condition>()

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * If the next backup may not fit, reads the backups that must stay, and deletes nothing. Reading them during the
   * download could take longer than the server waits.
   */
  async prepare(): Promise<void> {
    const clusters = [...backupsByCluster(await listFiles(this.#directory)).values()]
    const sizeOf = async (name: string) => (await lstat(join(this.#directory, name)).catch(() => null))?.size ?? 0
    const sizes = await Promise.all(clusters.map((names) => sizeOf(names.at(-1)!)))
    const space = await statfs(this.#directory).catch(() => null)
    if (space === null || space.bavail * space.bsize > GROWTH_MAX * Math.max(0, ...sizes)) return
    for (const names of clusters) await this.#expendableOf(names)
  }

  /** Deletes the most expendable file for a backup of `cluster`, never `partial`. Returns its path, if any. */
  async freeOne(cluster: string, partial: string): Promise<string | null> {
    for await (const name of this.#expendable(cluster)) {
      const path = join(this.#directory, name)
      if (path === partial) continue
      try {
        await rm(path, { force: true })
        return path
      } catch {
        // Another file may be deletable.
      }
    }
    return null
  }

  async *#expendable(cluster: string): AsyncGenerator<string> {
    yield* await idlePartials(this.#directory, PARTIAL_IDLE_MS)
    const clusters = backupsByCluster(await listFiles(this.#directory))
    yield* await this.#expendableOf(clusters.get(cluster) ?? [])
    for (const [id, names] of clusters) if (id !== cluster) yield* await this.#expendableOf(names)
  }

  /**
   * Takes one cluster's backups, oldest first. Returns the damaged ones after its newest intact one, then those before.
   */
  async #expendableOf(names: readonly string[]): Promise<string[]> {
    const damaged: string[] = []
    for (const [at, name] of [...names.entries()].reverse()) {
      const condition = this.#conditions.get(name) ?? (await conditionOf(join(this.#directory, name)))
      this.#conditions.set(name, condition)
      if (condition === 'intact') return [...damaged, ...names.slice(0, at)]
      if (condition === 'damaged') damaged.push(name)
    }
    return damaged.reverse()
  }
}

/** `unknown`: the file cannot be read, or a later version wrote it. */
type Condition = 'intact' | 'damaged' | 'unknown'

export async function conditionOf(path: string): Promise<Condition> {
  const { BackupVerifier } = await import('../../../storage/restore/backup.js')
  try {
    for await (const _bytes of new BackupVerifier().pass(createReadStream(path)));
    return 'intact'
  } catch (error) {
    return (error as { readonly code?: string }).code === 'BAD_COPY' ? 'damaged' : 'unknown'
  }
}
