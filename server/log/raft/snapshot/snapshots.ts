/**
 * Connects the snapshot sender and receiver to the log. During an installation nothing is written, acknowledged or
 * applied. Afterward the member resumes from the snapshot as it would after a restart.
 */
import { type PeerId, ProtocolError } from '@leasehold/protocol'
import type { Clock } from '../../../ports/index.js'
import type { IncomingSnapshot, Recovered, SnapshotHead, Store } from '../../../storage/index.js'
import type { LogListener } from '../../log.js'
import { BULK, decodeBulk } from './messages.js'
import { SnapshotReceiver, type SnapshotReceiverDeps } from './receiver.js'
import { SnapshotSender, type SnapshotSenderDeps } from './sender.js'

interface SnapshotsDeps extends SnapshotSenderDeps, Omit<SnapshotReceiverDeps, 'install'> {
  readonly store: Store
  readonly clock: Clock
  readonly listener: LogListener
  /** Stops writing and applying until `resume`. Resolves once no write is in flight. */
  readonly pause: () => Promise<void>
  /** `installed` is null if the state is unchanged. */
  readonly resume: (installed: Recovered | null, head: SnapshotHead) => void
}

export class Snapshots {
  readonly #deps: SnapshotsDeps
  readonly sender: SnapshotSender
  readonly #receiver: SnapshotReceiver

  constructor(deps: SnapshotsDeps) {
    this.#deps = deps
    this.sender = new SnapshotSender(deps)
    this.#receiver = new SnapshotReceiver({ ...deps, install: (incoming, head) => this.#install(incoming, head) })
  }

  /** Throws ProtocolError if the message is malformed. */
  message(from: PeerId, bytes: Uint8Array): void {
    const bulk = decodeBulk(bytes)
    if (bulk.kind === BULK.chunk) this.#receiver.onChunk(from, bulk)
    else if (bulk.kind === BULK.ack) this.sender.onAck(from, bulk.stream, bulk.seq)
    else this.sender.onReject(from, bulk.stream)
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
    const { telemetry, listener, isNeeded, pause, resume } = this.#deps
    await pause()
    let installed: Recovered | null = null
    try {
      if (!isNeeded(head)) throw new ProtocolError('INVALID_ARGUMENT', 'the snapshot is no longer needed')
      const tables = listener.prepareSnapshot()
      installed = await incoming.install(tables)
      telemetry.log('info', 'snapshot installed', { index: head.index, from: head.memberId })
    } finally {
      resume(installed, head)
    }
  }
}
