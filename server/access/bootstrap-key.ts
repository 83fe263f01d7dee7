/**
 * Installs a key for `admin` from a file, as soon as the cluster has a leader. An init file enables authentication in
 * an automated setup, and must never bring back a key that has since been revoked. A rescue file adds a key after all
 * others were lost.
 */
import { ADMIN, credentialIn, ERRORS, errorOfWire, isToken, keyIdOf, OK, OP } from '@leasehold/protocol'
import type { Clock, Telemetry } from '../ports/index.js'
import type { Recipient, Replica } from '../replica/index.js'
import { readPem, TlsFault } from '../tls/index.js'
import { hashOf } from './keys.js'
import { ACCESS_LIMITS } from './limits.js'

export interface KeyFile {
  readonly kind: 'init' | 'rescue'
  readonly path: string
}

export interface FirstKey extends KeyFile {
  /** Null if the init file is missing or empty. */
  readonly hash: string | null
}

/** Throws TlsFault. If `mayBeEnabled`, an unreadable or empty init file is tolerated: it may no longer be needed. */
export async function readFirstKey(file: KeyFile, mayBeUsed: boolean): Promise<FirstKey> {
  let text = ''
  try {
    text = (await readPem(file.path)).text
    const key = credentialIn(text, file.path)
    if (isToken(key)) throw new Error(`${file.path}: contains a JWT`)
    return { ...file, hash: hashOf(key) }
  } catch (error) {
    if (mayBeUsed && file.kind === 'init' && text === '') return { ...file, hash: null }
    throw new TlsFault(
      `${(error as Error).message}. The file must contain the key for ${ADMIN}; create one with "openssl rand -hex 32"`,
    )
  }
}

/** Retries until the cluster accepts or permanently rejects the key. Returns a function that stops the retries. */
export function putFirstKey(first: FirstKey, replica: Replica, clock: Clock, telemetry: Telemetry): () => void {
  const { kind, hash, path: file } = first
  if (hash === null) return awaitFirstKey(first, replica, clock, telemetry)
  let disarm = (): void => {}
  let stopped = false
  let toldOfUpgrade = false
  const recipient: Recipient = {
    flush() {},
    reply(_id, _attempt, code, [reason]) {
      if (code === OK) {
        const event = kind === 'init' ? 'access switched on' : 'access rescued'
        telemetry.log(kind === 'init' ? 'info' : 'warn', event, { file, id: keyIdOf(hash) })
      } else if (!ERRORS[errorOfWire(code)].retryable) telemetry.log('warn', 'key file not used', { file, reason })
      else if (!stopped) {
        if (code === ERRORS.UPGRADE_PENDING.wire && replica.ready && !toldOfUpgrade) {
          toldOfUpgrade = true
          telemetry.log('info', 'enabling authentication waits until all members support it', { file })
        }
        disarm = clock.after(ACCESS_LIMITS.firstKeyAgainMs, put)
      }
    },
  }
  const change = { kind, hash }
  function put(): void {
    if (kind === 'init' && replica.state.access.enabled) return
    const command = { op: OP.accessChange, principal: `member:${replica.status.memberId}`, change }
    replica.submit(command, recipient, 0, 1, clock.monotonicMs() + ACCESS_LIMITS.firstKeyWithinMs)
  }
  put()
  return () => {
    stopped = true
    disarm()
  }
}

/** If authentication turns out to be disabled, logs the missing init file once and polls for it until stopped. */
function awaitFirstKey(file: KeyFile, replica: Replica, clock: Clock, telemetry: Telemetry): () => void {
  let stop = (): void => {}
  let stopped = false
  let logged = false
  async function check(): Promise<void> {
    try {
      await replica.readBarrier()
      if (replica.state.access.enabled) return
      const first = await readFirstKey(file, false)
      if (!stopped) stop = putFirstKey(first, replica, clock, telemetry)
    } catch (error) {
      if (stopped) return
      if (error instanceof TlsFault && !logged) {
        logged = true
        telemetry.log('error', 'access init file missing', { reason: error.message })
      }
      stop = clock.after(ACCESS_LIMITS.firstKeyAgainMs, () => void check())
    }
  }
  void check()
  return () => {
    stopped = true
    stop()
  }
}
