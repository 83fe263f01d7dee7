/**
 * Routes for backups. A download is the state and history as of a checkpoint that includes every write acknowledged
 * before the request. Only one runs at a time, since an open one keeps the log from being trimmed. The server cannot
 * know whether a download was stored, so the client records that with a second request.
 */
import { durationText, OP, ProtocolError } from '@leasehold/protocol'
import type { App, Context } from '../context.js'
import { submitCommand } from '../dispatch/mutation.js'
import { Backup, BackupRecordBody, BackupRecorded, BODY_ERRORS, NoQuery, responses } from '../schemas/common.js'

/** The last backup and its age on this member's clock, or null while the active format cannot record backups. */
export function lastBackup({ replica, clock }: Context): { takenAtMs: number | null; ageMs: number } | null {
  if (replica.state.backup === null) return null
  const { takenAtMs, sinceMs } = replica.state.backup
  return { takenAtMs, ageMs: Math.max(0, Math.floor(clock.wallMs() - (takenAtMs ?? sinceMs))) }
}

export function backupRoute(app: App, context: Context): void {
  recordRoute(app, context)
  const { backup } = context
  if (backup === undefined) return
  let streaming = false
  app.get(
    '/v1/cluster/backup',
    {
      exposeHeadRoute: false,
      config: { ignoresAccept: true, needs: 'cluster:operate' },
      schema: {
        operationId: 'downloadBackup',
        summary: "Download a backup of the cluster's current state and history",
        description: 'The backup is not compressed. The response header Leasehold-Format has its data format.',
        querystring: NoQuery,
        response: responses({ 200: Backup }, ['NO_QUORUM', 'OVERLOADED'], 'application/octet-stream'),
      },
    },
    async (request, reply) => {
      if (streaming) throw new ProtocolError('OVERLOADED', 'a backup of this member is already in progress')
      streaming = true
      const { principal } = request.span
      context.telemetry.log('info', 'backup requested', { request: request.id, principal })
      // Read before the snapshot is taken, so that the backup has at least this format.
      const { format } = context.replica.state
      const stream = await backup(Math.floor(context.clock.wallMs())).catch((error) => {
        streaming = false
        throw error
      })
      // The response has begun, so the client only sees that it ends too soon.
      const logAborted = (reason: string): void =>
        context.telemetry.log('error', 'backup broken off', { request: request.id, reason })
      stream.once('error', (error: Error) => logAborted(error.message))
      const { backupStallMs } = context.limits
      reply.raw.setTimeout(backupStallMs, () => {
        logAborted(`no progress for ${durationText(backupStallMs)}`)
        reply.raw.destroy()
      })
      stream.once('close', () => {
        streaming = false
      })
      return reply.type('application/octet-stream').header('leasehold-format', format).send(stream)
    },
  )
}

function recordRoute(app: App, context: Context): void {
  app.put(
    '/v1/cluster/backup/last',
    {
      config: { op: OP.backupRecord, needs: 'cluster:operate' },
      schema: {
        operationId: 'recordBackup',
        summary: 'Record that a backup was stored and verified',
        querystring: NoQuery,
        body: BackupRecordBody,
        response: responses({ 200: BackupRecorded }, [
          ...BODY_ERRORS,
          'NO_QUORUM',
          'UPGRADE_PENDING',
          'OUTCOME_UNKNOWN',
        ]),
      },
    },
    (request, reply) => {
      const { clusterId, takenAtMs } = request.body
      const own = context.replica.status.clusterId
      if (clusterId !== own)
        throw new ProtocolError('INVALID_ARGUMENT', `the backup is of cluster ${clusterId}, but this is cluster ${own}`)
      const { principal } = request.span
      return submitCommand(context, request, reply, { op: OP.backupRecord, principal, takenAtMs })
    },
  )
}
