/**
 * The key of `admin` out of a file: the first one of a cluster that a program sets up, or a new one where all others are lost. A member puts it in as
 * soon as somebody leads. A file of the first kind must never bring back a key that was revoked since.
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
  /** Null if the init file is gone. */
  readonly hash: string | null
}

/** If `mayBeUsed`, access may already be on, so an init file that is unreadable or empty is tolerated. Throws TlsFault. */
export async function readFirstKey(file: KeyFile, mayBeUsed: boolean): Promise<FirstKey> {
  let text = ''
  try {
    text = (await readPem(file.path)).text
    const key = credentialIn(text, file.path)
    if (isToken(key)) throw new Error(`${file.path}: holds a token`)
    return { ...file, hash: hashOf(key) }
  } catch (error) {
    if (mayBeUsed && file.kind === 'init' && text === '') return { ...file, hash: null }
    throw new TlsFault(
      `${(error as Error).message}. It is to hold the key of ${ADMIN}: "openssl rand -hex 32" makes one`,
    )
  }
}

/** Tries until the cluster has decided. Returns how to stop. */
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
          telemetry.log('info', 'access waits until every member has said that it knows of it', { file })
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

/** The init file is gone. If access turns out to be off, logs that once and waits for the file. Returns how to stop. */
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
