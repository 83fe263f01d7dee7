/**
 * Liveness and readiness. Liveness is never shed and says only that the process can still answer; readiness says the
 * truth: it serves, and it is not about to go. Neither asks the disk or anybody else.
 */
import { memberOf } from '@leasehold/protocol'
import type { MemberStatus } from '../replica/index.js'
import type { App } from './app.js'
import type { Context } from './context.js'
import { sendBody } from './media.js'
import { Healthy, NoQuery, Ready, responses } from './schemas.js'
import { sendProblem } from './unit.js'

/** For people: this is where they look first. `guarded`: anybody may ask, and is not to learn of the members. */
function whyNot(
  { leader, peers, refusal = null }: Pick<MemberStatus, 'leader' | 'peers' | 'refusal'>,
  guarded: boolean,
): string {
  const said = 'this member does not serve now'
  if (leader !== null || peers.length < 2) return said
  if (guarded) return `${said}: nobody leads`
  const voters = peers.filter(({ voter }) => voter).map(({ peer, address }) => `${memberOf(peer)} at ${address}`)
  const turnedAway = refusal === null ? '' : `another member turns this one away (${refusal}); `
  return `${said}: nobody leads; ${turnedAway}most of these have to reach each other: ${voters.join(', ')}`
}

export function healthRoutes(app: App, context: Context): void {
  app.get(
    '/healthz',
    {
      config: { anyMedium: true, vital: true, anybody: true },
      schema: { summary: 'The process lives', querystring: NoQuery, response: responses({ 200: Healthy }) },
    },
    (_request, reply) => {
      sendBody(reply, 'json', 200, { ok: true })
    },
  )
  app.get(
    '/readyz',
    {
      config: { anyMedium: true, vital: true, anybody: true },
      schema: {
        summary: 'The member serves, and will go on to',
        querystring: NoQuery,
        response: responses({ 200: Ready }, ['NO_QUORUM']),
      },
    },
    (request, reply) => {
      if (context.intake.draining) sendProblem(request, reply, 'SHUTTING_DOWN', 'this member is shutting down')
      else if (!context.replica.ready || context.replica.status.leader === null)
        sendProblem(
          request,
          reply,
          'NO_QUORUM',
          whyNot(context.replica.status, context.replica.state.access.on || context.guard.shut !== null),
        )
      else if (context.guard.shut !== null) sendProblem(request, reply, 'NO_QUORUM', context.guard.shut)
      else sendBody(reply, 'json', 200, { ready: true })
    },
  )
}
