/**
 * Connects the snapshot sender and receiver to the log. During an installation nothing is written, acknowledged or
 * applied. Afterward the member resumes from the snapshot as it would after a restart.
 */
import { type PeerId, ProtocolError } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../../ports/index.js'
import type { IncomingSnapshot, Recovered, SnapshotHead, Store } from '../../storage/index.js'
import type { Links } from '../links.js'
import type { LogFollower } from '../log.js'
import { BULK, decodeBulk } from './messages.js'
import { SnapshotReceiver } from './receiver.js'
import { SnapshotSender } from './sender.js'

export interface SnapshotsOptions {
  readonly store: Store
  readonly clock: Clock
  readonly telemetry: Telemetry
  readonly links: Links
  readonly follower: LogFollower
  /** Resolves once the currently applied state is in a durable checkpoint. */
  readonly checkpointed: () => Promise<void>
  /** Whether the Raft core needs this snapshot. */
  readonly needed: (head: SnapshotHead) => boolean
  /** Stops writing and applying until `resume`. Resolves once no write is in flight. */
  readonly paused: () => Promise<void>
  /** `installed` is null if the state is unchanged. */
  readonly resumed: (installed: Recovered | null, head: SnapshotHead) => void
  /** The transfer to a follower failed. */
  readonly failed: (to: PeerId) => void
  /** The local store cannot be read. */
  readonly broken: (error: unknown) => void
}

export class Snapshots {
  readonly #deps: SnapshotsOptions
  readonly #sender: SnapshotSender
  readonly #receiver: SnapshotReceiver

  constructor(options: SnapshotsOptions) {
    this.#deps = options
    const { store, clock, telemetry, links, checkpointed, needed, failed, broken } = options
    const send = (to: PeerId, bytes: Uint8Array) => links.bulk(to, bytes)
    const nowMs = () => clock.monotonicMs()
    this.#sender = new SnapshotSender({ store, telemetry, nowMs, checkpointed, send, failed, broken })
    this.#receiver = new SnapshotReceiver({
      store,
      telemetry,
      clock,
      send,
      needed,
      install: (incoming, head) => this.#install(incoming, head),
    })
  }

  /** Starts a transfer to each peer, and aborts any earlier one to it. */
  start(peers: readonly PeerId[]): void {
    this.#sender.start(peers)
  }

  /** Throws ProtocolError if the message is malformed. */
  message(from: PeerId, bytes: Uint8Array): void {
    const bulk = decodeBulk(bytes)
    if (bulk.kind === BULK.chunk) this.#receiver.chunk(from, bulk)
    else if (bulk.kind === BULK.taken) this.#sender.taken(from, bulk.stream, bulk.seq)
    else this.#sender.refused(from, bulk.stream)
  }

  room(peer: PeerId): void {
    this.#sender.room(peer)
  }

  linkDown(peer: PeerId): void {
    this.#sender.linkDown(peer)
    this.#receiver.linkDown(peer)
  }

  tick(): void {
    this.#sender.tick()
  }

  /** Called when this member is no longer the leader. */
  follow(): void {
    this.#sender.stop()
  }

  close(): void {
    this.#sender.stop()
    this.#receiver.close()
  }

  async #install(incoming: IncomingSnapshot, head: SnapshotHead): Promise<void> {
    const { telemetry, follower, needed, paused, resumed } = this.#deps
    await paused()
    let installed: Recovered | null = null
    try {
      if (!needed(head)) throw new ProtocolError('INVALID_ARGUMENT', 'the snapshot is no longer needed')
      const tables = follower.replacement()
      installed = await incoming.install(tables)
      telemetry.log('info', 'snapshot installed', { index: head.index, from: head.memberId })
    } finally {
      resumed(installed, head)
    }
  }
}
