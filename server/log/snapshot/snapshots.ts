/**
 * Connects the snapshot sender and receiver to the log. During an installation nothing is written, acknowledged or
 * applied. Afterward the member resumes from the snapshot as it would after a restart.
 */
import { type PeerId, ProtocolError } from '@leasehold/protocol'
import type { Clock } from '../../ports/index.js'
import type { IncomingSnapshot, Recovered, SnapshotHead, Store } from '../../storage/index.js'
import type { LogFollower } from '../log.js'
import { BULK, decodeBulk } from './messages.js'
import { type ReceivingOptions, SnapshotReceiver } from './receiver.js'
import { type SendingOptions, SnapshotSender } from './sender.js'

interface SnapshotsOptions extends SendingOptions, Omit<ReceivingOptions, 'install'> {
  readonly store: Store
  readonly clock: Clock
  readonly follower: LogFollower
  /** Stops writing and applying until `resume`. Resolves once no write is in flight. */
  readonly paused: () => Promise<void>
  /** `installed` is null if the state is unchanged. */
  readonly resumed: (installed: Recovered | null, head: SnapshotHead) => void
}

export class Snapshots {
  readonly #deps: SnapshotsOptions
  readonly sender: SnapshotSender
  readonly #receiver: SnapshotReceiver

  constructor(options: SnapshotsOptions) {
    this.#deps = options
    this.sender = new SnapshotSender(options)
    this.#receiver = new SnapshotReceiver({ ...options, install: (incoming, head) => this.#install(incoming, head) })
  }

  /** Throws ProtocolError if the message is malformed. */
  message(from: PeerId, bytes: Uint8Array): void {
    const bulk = decodeBulk(bytes)
    if (bulk.kind === BULK.chunk) this.#receiver.chunk(from, bulk)
    else if (bulk.kind === BULK.taken) this.sender.taken(from, bulk.stream, bulk.seq)
    else this.sender.refused(from, bulk.stream)
  }

  linkDown(peer: PeerId): void {
    this.sender.linkDown(peer)
    this.#receiver.linkDown(peer)
  }

  close(): void {
    this.sender.stop()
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
