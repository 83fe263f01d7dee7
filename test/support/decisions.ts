/** Lets a test read the decisions of takes as the replies that a session would get, and script them from those. */
import { EXCEEDED, errorOfWire, FAILURE, OK, type Reply, TAKEN, type TakeItem } from '@leasehold/protocol'
import { type Decision, encodeDecision, type TakeRecipient } from '@leasehold/server/quota'
import type { Recipient } from '@leasehold/server/replica'

/** Adds `decide` to the recipient itself, because the member relies on its identity. */
export function withDecisions<To extends Recipient>(to: To): To & TakeRecipient {
  const decide = (id: number, attempt: number, decision: Decision): void => {
    const { code, fields } = encodeDecision(decision)
    to.reply(id, attempt, code, fields)
  }
  return Object.assign(to, { decide })
}

export function decisionOf({ code, fields }: Reply, item: TakeItem): Decision {
  if (code === OK) return { outcome: 'admitted', reply: TAKEN.decode(fields), item }
  const error = errorOfWire(code)
  if (error === 'QUOTA_EXCEEDED') return { outcome: 'denied', reply: EXCEEDED.decode(fields), item }
  return { outcome: 'failed', code: error, reply: FAILURE.decode(fields) }
}
