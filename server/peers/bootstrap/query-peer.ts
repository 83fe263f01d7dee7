/** Sends one bootstrap query to an address, to learn which peer listens there and which cluster it belongs to. */
import { memberOf } from '@leasehold/protocol'
import { parseAddress } from '../address.js'
import { dial } from '../dial.js'
import type { PeerListener } from '../peer-listener.js'
import { type BootstrapAnswer, type BootstrapQuery, parseAnswer } from './messages.js'

/** Rejects on a timeout, or if the answer does not match the peer's certificate. The listener need not be open. */
export function queryPeer(
  { sockets, clock, limits }: Pick<PeerListener, 'sockets' | 'clock' | 'limits'>,
  address: string,
  query: BootstrapQuery,
): Promise<BootstrapAnswer> {
  return new Promise((resolve, reject) => {
    const handshake = { kind: 'ask', ask: query } as const
    const options = { handshake, member: null, sockets, clock, timeoutMs: limits.dialMsMax }
    dial({ address: parseAddress(address), ...options }, (outcome) => {
      if (outcome instanceof Error) {
        reject(outcome)
        return
      }
      const { handshake: response, socket } = outcome
      try {
        if (response.kind === 'answer') {
          const answer = parseAnswer(response.answer)
          const mismatch = sockets.verifyPeer(socket, memberOf(answer.peer))
          if (mismatch === null) resolve(answer)
          else reject(new Error(mismatch))
        } else reject(new Error(response.kind === 'refused' ? response.detail : `it sent a ${response.kind}`))
      } catch (error) {
        reject(error)
      }
      socket.destroy()
    })
  })
}
