/**
 * Reports readiness to systemd (`Type=notify`). Node has no Unix datagram sockets, so this runs `systemd-notify`.
 *
 * Invariant: READY=1 is sent only after `/readyz` would have returned 200, however long that takes. A rolling restart
 * proceeds to the next member on that message, so an early one could cost the majority.
 */
import { execFile } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Telemetry } from '../../ports/index.js'

const POLL_MS = 100
const BACKOFF_MS_MAX = 60_000
/** `systemd-notify` itself waits up to 5 s for systemd to process the message. */
const NOTIFY_TIMEOUT_MS = 10_000

/**
 * Shows `unreadyReason` in `systemctl status` until it returns null, then reports readiness. Does nothing without
 * NOTIFY_SOCKET. Never rejects, and does not keep the process alive while it waits.
 */
export async function notifyWhenReady(unreadyReason: () => string | null, telemetry: Telemetry): Promise<void> {
  if (!process.env.NOTIFY_SOCKET) return
  let reported: string | undefined
  let delayMs = POLL_MS
  for (; ; await sleep(delayMs, undefined, { ref: false })) {
    const reason = unreadyReason()
    if (reason === reported) continue
    try {
      if (reason === null) return await notify('READY=1', 'STATUS=')
      // A status is optional, so it is not retried.
      reported = reason
      await notify(`STATUS=not ready: ${reason}`)
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException
      const isMissing = code === 'ENOENT'
      telemetry.log('warn', 'cannot notify systemd', {
        reason: isMissing ? 'systemd-notify is not on PATH; install it, or use Type=exec' : message.trim(),
      })
      if (isMissing) return
      if (reason === null) delayMs = Math.min(4 * delayMs, BACKOFF_MS_MAX)
    }
  }
}

async function notify(...assignments: string[]): Promise<void> {
  await promisify(execFile)('systemd-notify', assignments, { timeout: NOTIFY_TIMEOUT_MS })
}
