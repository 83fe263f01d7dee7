/**
 * The snapshots that a store hands over and receives, one at a time of the latter, and the rows beside the live ones: what a switch or a
 * crash has left of them goes in the background.
 */
import type { Volume } from '../../ports/index.js'
import type { IdentityRecord } from '../format/identity.js'
import type { LiveRows } from '../open/verify-rows.js'
import type { IncomingSnapshot, OutgoingSnapshot, Recovered } from '../store.js'
import { clearPrefix, otherLive } from './clear-prefix.js'
import { SnapshotInstaller } from './snapshot-installer.js'
import { SnapshotReader } from './snapshot-reader.js'

/** What it needs of its store. */
export interface SnapshotsOwner {
  readonly volume: Volume
  readonly identity: IdentityRecord
  readonly live: () => number
  /** The checkpoint that is synced. */
  readonly appliedIndex: () => number
  readonly switchTo: (rows: LiveRows) => Promise<Recovered>
  readonly fatal: (error: Error) => void
}

export class Snapshots {
  readonly #store: SnapshotsOwner
  readonly #outgoing = new Set<SnapshotReader>()
  #incoming: SnapshotInstaller | null = null
  #clearing: Promise<void> = Promise.resolve()
  #closed = false

  constructor(store: SnapshotsOwner) {
    this.#store = store
    this.#clear()
  }

  /** Entries from here on are still needed by who receives. */
  get neededFrom(): number {
    let needed = Number.POSITIVE_INFINITY
    for (const { head } of this.#outgoing) needed = Math.min(needed, head.index + 1)
    return needed
  }

  async send(): Promise<OutgoingSnapshot> {
    const { volume, identity } = this.#store
    const snapshot: SnapshotReader = await SnapshotReader.open(volume.view(), identity, () =>
      this.#outgoing.delete(snapshot),
    )
    this.#outgoing.add(snapshot)
    return snapshot
  }

  receive(): IncomingSnapshot {
    const { clusterId } = this.#store.identity
    const before = Promise.all([this.#incoming?.abort(), this.#clearing])
    const over = (): void => {
      if (this.#incoming === incoming) this.#incoming = null
      this.#clear()
    }
    const incoming = new SnapshotInstaller({ ...this.#store, clusterId, over }, otherLive(this.#store.live()), before)
    this.#incoming = incoming
    return incoming
  }

  /** Takes away what stands beside the live rows and is not being received. */
  #clear(): void {
    const clear = async (): Promise<void> => {
      const live = this.#store.live()
      // What comes meanwhile is staged there, and may be what is live by the time that a slow disk answers.
      const stopped = () => this.#closed || this.#incoming !== null || this.#store.live() !== live
      if (!stopped()) await clearPrefix(this.#store.volume, otherLive(live), stopped)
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
