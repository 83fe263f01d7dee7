/** Mutants of the client's state machine for the end of a grant. The search of its reachable states must catch each. */
import type { Mutant } from './mutant.js'

const mutant = (fault: string, violates: string, find: string, replace: string): Mutant => ({
  name: `grant state: ${fault}`,
  violates,
  find,
  replace,
  tests: ['test/client/lease/grant-state/reachable.long.ts'],
})

export const grantStateMutants: readonly Mutant[] = [
  mutant(
    'a refusal gives the lease back while another transfer is queued',
    'no handle is live while a request may end the grant',
    "s.transfers === 'refused' && !isTransferring(s)",
    "s.transfers === 'refused'",
  ),
  mutant(
    'a refusal gives the lease back after an unanswered attempt',
    'no handle is live while a request may end the grant',
    "event.type === 'refused' && s.transfers === 'none'",
    "event.type === 'refused'",
  ),
  mutant(
    'a release overtakes a transfer',
    'at most one request is in flight',
    "if (s.request !== 'none') return",
    "if (s.request !== 'none' && !s.queuedRelease) return",
  ),
  mutant(
    'close() releases under running work',
    'only the application frees the grant under running work',
    "s.client === 'releasing' && !hasWork(s) && !isTransferring(s)",
    "s.client === 'releasing' && s.others === 0 && !isTransferring(s)",
  ),
  mutant(
    'a handover that close() gives up on hides a later expiry',
    'an expiry under running work is a loss',
    "if (s.intent !== 'expire') s.intent = request",
    's.intent = request',
  ),
  mutant(
    'an expiry while close() waits is no loss',
    'an expiry under running work is a loss',
    '(isReliedOn(s) && !isVoluntary(reason))',
    "(isReliedOn(s) && s.intent !== 'releaseAfterWork' && !isVoluntary(reason))",
  ),
  mutant(
    'the end of withLease() hides an expiry from other work',
    'an expiry under running work is a loss',
    "if (s.intent !== 'expire' || s.main !== 'ended') s.intent = 'release'",
    "s.intent = 'release'",
  ),
  mutant(
    'a release hides a revocation',
    'a revocation that the holder learns of is a loss',
    "(reason === 'revoked' || (isReliedOn(s)",
    "((reason === 'revoked' && s.intent !== 'release') || (isReliedOn(s)",
  ),
  mutant(
    'a lease that expired during a refused transfer is live again',
    'an expiry under running work is a loss',
    "if (hasLapsed) end(s, 'lapsed', 'expired')",
    "if (hasLapsed) s.grant = 'lapsed'",
  ),
  mutant(
    'an aborted handover still ignores its caller',
    'only the application frees the grant under running work',
    "if (s.main === 'handingOver') s.main = 'running'",
    '',
  ),
]
