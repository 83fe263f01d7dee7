/**
 * Streams a backup: the state and history as of a checkpoint that includes every write acknowledged before the request.
 * Only one runs at a time, since an open one keeps the log from being trimmed.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { Backup, NoQuery, responses } from '../schemas/common.js'

export function backupRoute(app: App, context: Context): void {
  const { backup } = context
  if (backup === undefined) return
  let streaming = false
  app.get(
    '/v1/cluster/backup',
    {
      exposeHeadRoute: false,
      config: { ignoresAccept: true, needs: 'cluster:operate' },
      schema: {
        summary: "Download a backup of the cluster's current state and history",
        querystring: NoQuery,
        response: responses({ 200: Backup }, ['NO_QUORUM', 'OVERLOADED'], 'application/octet-stream'),
      },
    },
    async (request, reply) => {
      if (streaming) throw new ProtocolError('OVERLOADED', 'a backup of this member is already in progress')
      streaming = true
      const { principal } = request.span
      context.telemetry.log('info', 'backup requested', { request: request.id, principal })
      const stream = await backup().catch((error) => {
        streaming = false
        throw error
      })
      // The response has begun, so the client only sees that it ends too soon.
      const logAborted = (reason: string): void =>
        context.telemetry.log('error', 'backup broken off', { request: request.id, reason })
      stream.once('error', (error: Error) => logAborted(error.message))
      const { backupStallMs } = context.limits
      reply.raw.setTimeout(backupStallMs, () => {
        logAborted(`no progress for ${backupStallMs} ms`)
        reply.raw.destroy()
      })
      stream.once('close', () => {
        streaming = false
      })
      return reply.type('application/octet-stream').send(stream)
    },
  )
}
