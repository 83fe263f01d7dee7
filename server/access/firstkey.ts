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
  readonly hash: string
}

/** Throws TlsFault. */
export async function readFirstKey(file: KeyFile): Promise<FirstKey> {
  try {
    const key = credentialIn((await readPem(file.path)).text, file.path)
    if (isToken(key)) throw new Error(`${file.path}: holds a token`)
    return { ...file, hash: hashOf(key) }
  } catch (error) {
    throw new TlsFault(
      `${(error as Error).message}. It is to hold the key of ${ADMIN}: "openssl rand -hex 32" makes one`,
    )
  }
}

/** Tries until the cluster has decided. Returns how to stop. */
export function putFirstKey(first: FirstKey, replica: Replica, clock: Clock, telemetry: Telemetry): () => void {
  const { kind, hash, path: file } = first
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
  function put(): void {
    if (kind === 'init' && replica.state.access.on) return
    const command = { op: OP.accessChange, principal: `member:${replica.status.memberId}`, change: { kind, hash } }
    replica.submit(command, recipient, 0, 1, clock.monotonicMs() + ACCESS_LIMITS.firstKeyWithinMs)
  }
  put()
  return () => {
    stopped = true
    disarm()
  }
}
