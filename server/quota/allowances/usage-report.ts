/** Lists the usage of a quota's keys. The cursor carries the date of the first page, so that all show the same windows. */
import { invalidArgument, ProtocolError, type UsageQuery } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import type { UsageReport } from '../quota-service.js'
import type { UsageLog } from './usage-log.js'

/** Throws ProtocolError: QUOTA_NOT_FOUND, INVALID_ARGUMENT, or NO_QUORUM if the date is unknown. */
export function listUsage({ state }: Replica, log: UsageLog, { name, ...query }: UsageQuery): UsageReport {
  const view = state.quota(name)
  if (view === null) throw new ProtocolError('QUOTA_NOT_FOUND', `there is no quota ${name}`)
  if (!view.spec.perKey) throw invalidArgument(`${name} has no usage by key, because it is not a per-key quota`)
  const { atMs, after } = query.after === null ? { atMs: dateOf(log, name), after: null } : parseCursor(query.after)
  const { usage, next } = state.listUsage(name, { ...query, after, atMs })
  return {
    usage: usage.map((row) => ({ ...row, plan: state.keyPlan(name, row.key) })),
    next: next === null ? null : `${atMs}.${Buffer.from(next).toString('base64url')}`,
  }
}

function dateOf(log: UsageLog, quota: string): number {
  const date = log.date(quota)
  if ('code' in date) throw new ProtocolError(date.code, date.message)
  return date.atMs
}

function parseCursor(cursor: string): { atMs: number; after: string } {
  const [, atMs, key] = /^(\d{1,15})\.([\w-]+)$/.exec(cursor) ?? []
  if (key === undefined) throw invalidArgument('after must be the `next` of the previous page')
  return { atMs: Number(atMs), after: Buffer.from(key, 'base64url').toString() }
}
