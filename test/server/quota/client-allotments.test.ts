/** A client's allotment ends with the member's, whatever a later draw makes of that. */
import { checkQuotaSpec, clusterMs } from '@leasehold/protocol'
import { UNLIMITED_MEMORY } from '#server/quota/memory.js'
import { Account } from '#server/quota/shared/account.js'
import { ClientAllotments } from '#server/quota/shared/client-allotments.js'
import t from '#tap'

const VIEW = { name: 'q', version: 1, spec: checkQuotaSpec({ bandwidths: ['100/s'] }), available: 0, outstanding: 0 }
const VALID_MS = 5_000

/** Draws ten more tokens into the allotment with the ID 1. */
function draw(account: Account, drawn: number, nowMs: number): void {
  const times = { endMs: clusterMs(0), validMs: VALID_MS, retryAfterMs: 0 }
  const outcome = { quota: 'q', version: 1, allotmentId: 1, granted: 10, drawn, available: 0, ...times }
  account.applyDraw(outcome, [], nowMs, nowMs + VALID_MS, nowMs)
}

// Cluster time stops without a leader, so the state machine can extend what has expired at the member.
for (const account of ['the same', 'a new'])
  t.test(`an expired allotment stays expired if ${account} account draws under its ID`, async (t) => {
    const [allotments, session] = [new ClientAllotments(UNLIMITED_MEMORY), {}]
    const first = new Account(VIEW, 0)
    draw(first, 10, 0)
    const allotment = allotments.open(session, first)!
    first.grant(allotment, 10, 0)
    draw(first, 20, 1_000)
    t.equal(allotments.find(session, first), allotment, 'a draw in time extends it')
    const later = account === 'a new' ? new Account(VIEW, 20_000) : first
    draw(later, 30, 20_000)
    t.equal(allotments.find(session, later), null)
  })
