/** Reads through a raw session from a real server, which may be shedding load or electing a leader. */
import { ERRORS, errorOfWire, OK, type Op, type Reply } from '@leasehold/protocol'
import type { RawSession } from './raw-session.js'
import { waitFor } from './until.js'

/** Sends the read again after a retryable error, as a client does. */
export function rawRead(session: RawSession, op: Op, fields: readonly unknown[]): Promise<Reply> {
  return waitFor('the server answers a read', async () => {
    const reply = await session.send(op, fields).last
    return (reply.code === OK || !ERRORS[errorOfWire(reply.code)].retryable) && reply
  })
}
