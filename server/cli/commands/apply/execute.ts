/** Sends planned changes. None overwrites an object whose spec differs from the one that the plan was based on. */

import { setTimeout as sleep } from 'node:timers/promises'
import { type KeyRecords, type QuotaSpec, ROLE_CONDITION_FORMAT, USAGE_RECORD_FORMAT } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import { type ApiRequest, type HttpClient, isInDoubt } from '../../api/http-client.js'
import { explainOlderMember } from '../../api/older-members.js'
import { conditionHeaders } from '../../flags/if-version.js'
import { CliError, EXIT } from '../../framework/command.js'
import type { PoolBody } from '../pool/format.js'
import { cannotKeepUsage, hasUsage, KEEP_USAGE, wouldEraseText } from '../quota/records.js'
import type { Batch, Change } from './changes.js'
import { isSameSpec } from './kind.js'
import { describeUse } from './plan-pools.js'

/** Enough for writes to share a flush, and below the ten listeners at which Node warns about a shared signal. */
const IN_FLIGHT_MAX = 8
const ATTEMPTS_MAX = 8
const BACKOFF_MS = 100

/** A change without an outcome was not sent. `unknown` means that it may or may not have been applied. */
export type Outcome =
  | { readonly status: 'applied'; readonly kept?: KeyRecords }
  | { readonly status: 'failed' | 'unknown'; readonly error: CliError }

/** Starts no further change once one has failed. `format` is the cluster's, or null if it is unknown. */
export async function execute(
  http: HttpClient,
  batches: readonly Batch[],
  format: number | null,
  settled: (change: Change, outcome: Outcome) => void,
): Promise<void> {
  const support = { format, roleConditions: format === null || format >= ROLE_CONDITION_FORMAT }
  let failed = false
  for (const batch of batches) {
    const queue = batch.values()
    const work = async () => {
      for (const change of queue) {
        if (failed) return
        const outcome = await send(http, change, support)
        failed ||= outcome.status !== 'applied'
        settled(change, outcome)
      }
    }
    await Promise.all(Array.from({ length: IN_FLIGHT_MAX }, work))
  }
}

/** What the cluster is assumed to support, until it rejects that. */
interface Support {
  readonly format: number | null
  roleConditions: boolean
}

const APPLIED = { status: 'applied' } as const
/** Rejections after which the object is read again. */
const STALE: ReadonlySet<unknown> = new Set(['VERSION_CHANGED', 'QUOTA_NOT_FOUND', 'POOL_NOT_FOUND', 'ROLE_NOT_FOUND'])

/**
 * A version may differ although the spec does not: a pool's changes with its workers. The spec may also be the wanted
 * one already, through an earlier attempt or another `apply` of the same file. Neither is a conflict.
 */
async function send(http: HttpClient, change: Change, support: Support): Promise<Outcome> {
  let { version } = change
  for (let attempt = 1; ; attempt++) {
    let isWriting = false
    try {
      version ??= await currentVersion(http, change)
      isWriting = true
      if (version === null) return APPLIED
      const request = requestOf(change, version, support)
      if (change.kind.noun === 'quota' && change.after === null)
        return await pruneQuota(http, change, request, support.format)
      await http.request(request).catch(explainOlderMember('allowances'))
      return APPLIED
    } catch (error) {
      if (!(error instanceof CliError)) throw error
      const { code, retryAfterMs = BACKOFF_MS } = error.body ?? {}
      const lacksConditions = code === 'UPGRADE_PENDING' && change.kind.noun === 'role' && support.roleConditions
      if (lacksConditions) support.roleConditions = false
      if (attempt === ATTEMPTS_MAX || !(STALE.has(code) || code === 'OVERLOADED' || lacksConditions))
        return { status: isWriting && isInDoubt(error) ? 'unknown' : 'failed', error }
      if (code === 'OVERLOADED') await sleep(retryAfterMs * attempt)
      version = null
    }
  }
}

/** Keeps the quota's usage. If the cluster cannot, deletes the quota only if it still has none. */
async function pruneQuota(
  http: HttpClient,
  { name, before }: Change,
  request: ApiRequest,
  format: number | null,
): Promise<Outcome> {
  if (format === null || format >= USAGE_RECORD_FORMAT) {
    try {
      const { kept } = (await http.request<Body<'QuotaDeleted'>>({ ...request, path: request.path + KEEP_USAGE })).body
      return { ...APPLIED, ...(kept && { kept }) }
    } catch (error) {
      if (!cannotKeepUsage(error as CliError)) throw error
    }
  }
  if ((before as QuotaSpec).perKey && (await hasUsage(http, name, format)))
    throw new CliError(EXIT.rejected, wouldEraseText(name, 'that'))
  await http.request(request)
  return APPLIED
}

/** Returns null if the change has been made already. Throws CliError if it is no longer safe to make. */
async function currentVersion(http: HttpClient, change: Change): Promise<number | null> {
  const { kind, name, before, from = before, after, interim } = change
  const { status, body } = await http.request<Body<'Quota' | 'Pool' | 'Role'>>({
    method: 'GET',
    path: kind.path(name),
    expect: [404],
  })
  const spec = status === 404 ? null : kind.specOf(body)
  if (isSameSpec(kind, spec, after)) return null
  if (interim?.goal !== undefined && isSameSpec(kind, spec, interim.goal)) return null
  if (!isSameSpec(kind, spec, from))
    throw new CliError(EXIT.rejected, 'someone else changed it meanwhile; review that with --dry-run')
  const use = kind.noun === 'pool' && after === null ? describeUse(body as PoolBody) : null
  if (use !== null) throw new CliError(EXIT.rejected, use)
  return spec === null ? 0 : body.version
}

function requestOf(
  { kind, name, before, from = before, after }: Change,
  version: number,
  support: Support,
): ApiRequest {
  return {
    path: kind.path(name),
    ...(after === null ? { method: 'DELETE' } : { method: 'PUT', body: kind.bodyOf(after, from) }),
    ...((kind.noun !== 'role' || support.roleConditions) && { headers: conditionHeaders(version) }),
    // The precondition makes a second execution fail, so the request may be repeated at another member. But members
    // before 0.4.0 ignore that of a role.
    repeatable: kind.noun !== 'role',
  }
}
