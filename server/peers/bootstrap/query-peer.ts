/** Sends one bootstrap query to an address, to learn which peer listens there and which cluster it belongs to. */
import { memberOf } from '@leasehold/protocol'
import { parseAddress } from '../address.js'
import { dial } from '../dial.js'
import type { PeerListener } from '../peer-listener.js'
import { type Answer, type Ask, answerOf } from './messages.js'

/** Rejects on a timeout, or if the answer does not match the peer's certificate. The listener need not be open. */
export function askPeer(
  { sockets, clock, limits }: Pick<PeerListener, 'sockets' | 'clock' | 'limits'>,
  address: string,
  ask: Ask,
): Promise<Answer> {
  return new Promise((resolve, reject) => {
    const greeting = { kind: 'ask', ask } as const
    const options = { greeting, member: null, sockets, clock, withinMs: limits.dialMsMax }
    dial({ address: parseAddress(address), ...options }, (outcome) => {
      if (outcome instanceof Error) {
        reject(outcome)
        return
      }
      const { greeting: said, socket } = outcome
      try {
        if (said.kind === 'answer') {
          const answer = answerOf(said.answer)
          const fault = sockets.faultOf(socket, memberOf(answer.peer))
          if (fault === null) resolve(answer)
          else reject(new Error(fault))
        } else reject(new Error(said.kind === 'refused' ? said.detail : `it sent a ${said.kind}`))
      } catch (error) {
        reject(error)
      }
      socket.destroy()
    })
  })
}
