/** The messages that a member sends over the IPC channel to `leasehold dev`, which started it. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { RunningServer } from '../../member/server.js'

const POLL_MS = 20

/** `serving` is sent once the member listens, and `ready` once `/readyz` would first return 200. */
export type MemberMessage = { readonly serving: string } | { readonly ready: true }

/** Sends both messages. Does nothing without an IPC channel, and does not keep the process alive. */
export async function reportToParent(server: RunningServer): Promise<void> {
  send({ serving: server.url })
  while (process.connected && server.unreadyReason() !== null) await sleep(POLL_MS, undefined, { ref: false })
  send({ ready: true })
}

function send(message: MemberMessage): void {
  // Errors are ignored: they mean that the parent is gone, and the member stops when the channel closes.
  process.send?.(message, () => undefined)
}
