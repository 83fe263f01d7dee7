/**
 * Tracks a store's outgoing snapshots and at most one incoming snapshot. In the background it clears the rows that a
 * switch or a crash left under the inactive prefix.
 */
import type { IncomingSnapshot, OutgoingSnapshot } from '../store.js'
import { clearPrefix, otherPrefix } from './clear-prefix.js'
import { type SnapshotDeps, SnapshotInstaller } from './snapshot-installer.js'
import { SnapshotReader } from './snapshot-reader.js'

export class SnapshotStore {
  readonly #store: SnapshotDeps
  readonly #outgoing = new Set<SnapshotReader>()
  #incoming: SnapshotInstaller | null = null
  #clearing: Promise<void> = Promise.resolve()
  #closed = false

  constructor(store: SnapshotDeps) {
    this.#store = store
    this.#clear()
  }

  /** The first log entry that the receiver of an open snapshot still needs, or Infinity. */
  get neededFrom(): number {
    let needed = Number.POSITIVE_INFINITY
    for (const { head } of this.#outgoing) needed = Math.min(needed, head.index + 1)
    return needed
  }

  async send(eventsMax: number): Promise<OutgoingSnapshot> {
    const { volume, identity, archive } = this.#store
    const snapshot: SnapshotReader = await SnapshotReader.open(volume.view(), identity, archive, eventsMax, () =>
      this.#outgoing.delete(snapshot),
    )
    this.#outgoing.add(snapshot)
    return snapshot
  }

  receive(): IncomingSnapshot {
    const before = Promise.all([this.#incoming?.abort(), this.#clearing])
    const onEnd = (): void => {
      if (this.#incoming === incoming) this.#incoming = null
      this.#clear()
    }
    const incoming = new SnapshotInstaller(this.#store, otherPrefix(this.#store.live()), before, onEnd)
    this.#incoming = incoming
    return incoming
  }

  /** Clears the inactive prefix, unless a snapshot is being staged there. */
  #clear(): void {
    const clear = async (): Promise<void> => {
      const live = this.#store.live()
      // A snapshot may be staged under this prefix, and even become live, before a slow disk answers.
      const stopped = () => this.#closed || this.#incoming !== null || this.#store.live() !== live
      if (!stopped()) await clearPrefix(this.#store.volume, otherPrefix(live), stopped)
    }
    this.#clearing = this.#clearing.then(clear).catch((error: Error) => {
      if (!this.#closed) this.#store.fatal(error)
    })
  }

  async close(): Promise<void> {
    this.#closed = true
    await this.#incoming?.abort()
    await this.#clearing
    for (const snapshot of this.#outgoing) await snapshot.close()
  }
}
