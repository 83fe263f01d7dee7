/** Describes why a cluster waits, and what ends the wait. Pure. */
import { formatDuration } from '@leasehold/protocol'
import type { ClusterWait } from '../../index.js'
import type { Verdict } from './verdict.js'

/** A running member may hold the only copy of an entry, so no advice stops one that can reach this server. */
export const STOP_OTHER_PRIMARY = 'stop any other primary and the members that can reach only it, keep the rest running'

const RECOVER = 'leasehold recover postgres'
const ACCEPT_LOSS = `${RECOVER} --accept-loss --wait DURATION`
const GIVE_UP = `${STOP_OTHER_PRIMARY}, and run "${ACCEPT_LOSS}" with the longest TTL plus lock-delay in use`

const lossWait = (message: string): ClusterWait => ({
  cause: 'loss',
  members: [],
  leftMs: null,
  command: ACCEPT_LOSS,
  message,
})

export const ACCEPTING_LOSS = lossWait(
  `"${RECOVER} --accept-loss" has started: wait for it, or run it again if it was interrupted. To cancel it, run "${RECOVER}"`,
)

export const LACKS_ENTRIES = lossWait(
  `It lacks committed entries. To resume with those that running members have, ${GIVE_UP}`,
)

export const AWAITS_OPERATOR: ClusterWait = {
  cause: 'witness',
  members: [],
  leftMs: null,
  command: RECOVER,
  message: `To resume here, ${STOP_OTHER_PRIMARY}, and run "${RECOVER}"`,
}

/** `mayResume`: only the entries of the best log are missing. */
export function waitOf(verdict: Verdict, mayResume: boolean): ClusterWait {
  switch (verdict.outcome) {
    case 'unlisted':
      return AWAITS_OPERATOR
    case 'lostLoss':
      return lossWait(`It lacks a recovery that accepted a loss. To repeat that, ${GIVE_UP}`)
    case 'words': {
      const { members } = verdict
      const who = members.length === 0 ? 'the member that wrote its last entry' : members.join(', ')
      const message = `The cluster waits for ${who} to report the end of the log. A member that still runs does so by itself, once it reaches this primary. Start a member that stopped cleanly on its data directory. If one crashed, or its directory is gone, ${GIVE_UP}`
      return { cause: 'words', members, leftMs: null, command: ACCEPT_LOSS, message }
    }
    case 'complete': {
      const { holders: members, known } = verdict
      if (!mayResume) {
        const message = `No member saw the failover in time to resume by itself. Stop the old primary. If none but ${known.join(', ')} has run lately, and none has crashed, run "${RECOVER}". Otherwise add --accept-loss`
        return { ...AWAITS_OPERATOR, message }
      }
      const message = `The cluster waits for entries that only ${members.join(', ')} had. Start one of them on its data directory. If those are lost, ${GIVE_UP}`
      return { cause: 'entries', members, leftMs: null, command: ACCEPT_LOSS, message }
    }
  }
}

export function outsiderWait(members: readonly string[], leftMs: number): ClusterWait {
  const left = formatDuration(Math.ceil(leftMs / 1_000) * 1_000)
  const message = `${members.join(', ')} did not stop cleanly, and may resume the cluster after a failover without knowing of this member. It takes over in ${left}, or once they have restarted on their data directories`
  return { cause: 'outsider', members, leftMs: Math.ceil(leftMs), command: null, message }
}
