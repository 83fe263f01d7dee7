/** The exposition for Prometheus. */

import type { App } from './app.js'
import type { Connections } from './connections.js'
import type { Context } from './context.js'
import { whyUnready } from './health.js'
import { Exposition, NoQuery, responses } from './schemas.js'

/** Registered only where there is something to expose. */
export function metricsRoutes(app: App, context: Context, connections: Connections): void {
  const { metrics, replica, telemetry } = context
  if (metrics === null) return
  app.get(
    '/metrics',
    {
      config: { anyMedium: true, vital: true, needs: 'cluster:read' },
      schema: {
        summary: 'Metrics for Prometheus',
        querystring: NoQuery,
        response: responses({ 200: Exposition }, [], 'text/plain'),
      },
    },
    async (_request, reply) => {
      const { gate } = context.intake
      const { memberId, leader, leases, waiters, commitIndex, firstIndex, lastIndex, appliedIndex } = replica.status
      telemetry.gauge('connections', connections.count)
      telemetry.gauge('intake_in_flight', gate.inFlight)
      telemetry.gauge('intake_limit', Math.floor(gate.limit))
      telemetry.gauge('intake_queue_age_seconds', gate.queueMs / 1_000)
      telemetry.gauge('ready', Number(whyUnready(context) === null))
      telemetry.gauge('leading', Number(leader === memberId))
      telemetry.gauge('leases', leases)
      telemetry.gauge('waiters', waiters)
      telemetry.gauge('apply_lag', Math.max(0, commitIndex - appliedIndex))
      telemetry.gauge('applied_index', appliedIndex)
      telemetry.gauge('log_entries', lastIndex + 1 - firstIndex)
      return reply.type(metrics.contentType).send(await metrics.text())
    },
  )
}
