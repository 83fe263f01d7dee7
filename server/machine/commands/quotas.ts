/** Handles QuotaSet, which creates a quota or replaces its spec, and QuotaDelete. No change ever adds tokens. */
import {
  missingQuotaRight,
  OK,
  OP,
  type QuotaDelete,
  type QuotaSet,
  type QuotaSpec,
  quotaFields,
  RATE_FORMAT,
  type Reply,
  RIGHTS_FORMAT,
} from '@leasehold/protocol'
import { digestOf } from '../idempotency/parameter-digest.js'
import { OUTCOME, type RequestRecord } from '../idempotency/record.js'
import { blankQuota } from '../quotas/quota.js'
import { conflictOf, useOf } from '../quotas/quota-tree.js'
import { rebucket } from '../quotas/rebucket.js'
import { atClusterLimit, refused } from '../replies.js'
import type { State } from '../state.js'
import { once, STALE_DETAIL } from './once.js'

export function quotaSet(state: State, command: QuotaSet): Reply {
  const fields = quotaFields(command.spec).map((field) => (typeof field === 'boolean' ? String(field) : field))
  return once(state, command, digestOf([OP.quotaSet, command.name, ...fields, ...conditionOf(command)]), replay, set)
}

export function quotaDelete(state: State, command: QuotaDelete): Reply {
  return once(state, command, digestOf([OP.quotaDelete, command.name, ...conditionOf(command)]), replay, remove)
}

const conditionOf = ({ ifVersion }: QuotaSet | QuotaDelete): readonly number[] =>
  ifVersion === undefined ? [] : [ifVersion]

/** Checked in log order, so that at most one of two changes that expect the same version succeeds. */
function changedMeanwhile(version: number, { name, ifVersion = version }: QuotaSet | QuotaDelete): Reply | null {
  if (version === ifVersion) return null
  const now = version === 0 ? `there is no quota ${name}` : `${name} has version ${version}`
  return refused(
    'VERSION_CHANGED',
    `${now}, but the change expected ${ifVersion === 0 ? 'it not to exist' : `version ${ifVersion}`}`,
  )
}

/** Checked here because a member's own copy of the quota tree may be stale, and two changes may race. */
function forbidden(state: State, { name, principal }: QuotaSet | QuotaDelete, after: QuotaSpec | null): Reply | null {
  const { access, quotas, meta } = state
  if (!access.on || meta.row.format < RIGHTS_FORMAT) return null
  const missing = missingQuotaRight(access.rightsOf(principal), (one) => quotas.get(one)?.spec, name, after)
  return missing === null ? null : refused('FORBIDDEN', `${principal} ${missing}`)
}

function set(state: State, command: QuotaSet, record: RequestRecord | null): Reply {
  const { name, spec, principal } = command
  const { quotas, limits } = state
  const before = quotas.get(name)
  const refusal = forbidden(state, command, spec) ?? changedMeanwhile(before?.version ?? 0, command)
  if (refusal !== null) return refusal
  // A quota that was set before RATE_FORMAT keeps its old refill rate until it is set again.
  const exact = state.meta.row.format >= RATE_FORMAT
  if (before !== null && before.exact === exact && same(before.spec, spec))
    return changed(state, before.version, record)
  const row = quotas.table.get(name)
  if (row === undefined && quotas.table.size >= limits.quotasMax) return atClusterLimit('quota', limits.quotasMax)
  const conflict = conflictOf(state, name, spec, command.principal)
  if (conflict !== null) return refused('QUOTA_CONFLICT', conflict)
  const quota = row ?? blankQuota(name, spec, exact, state.time.nowMs)
  if (row !== undefined) {
    quotas.refill(quota)
    const buckets = rebucket(quota, spec, exact)
    if (buckets.retired.length > limits.quotaRetiredMax) {
      return refused(
        'QUOTA_CONFLICT',
        `${name} changed its bandwidths too often: retry when the removed buckets would have refilled`,
      )
    }
    quota.buckets = buckets.live
    quota.retired = buckets.retired
  }
  if (!spec.perKey) state.keyPlans.removeAll(name)
  const bytesBefore = quotas.table.bytesOf(quota)
  quota.spec = spec
  quotas.table.resized(quota, bytesBefore)
  quota.exact = exact
  // A deleted quota's timer is ordered by its old version, so `add` must remove the timer before the version changes.
  if (before === null) quotas.add(quota)
  quota.version = state.nextToken()
  if (before === null && exact) quota.made = quota.version
  quotas.changed(quota)
  state.audit.emitQuota('quotaSet', name, quota.version, principal)
  return changed(state, quota.version, record)
}

function remove(state: State, command: QuotaDelete, record: RequestRecord | null): Reply {
  const { name, principal } = command
  const { quotas } = state
  const quota = quotas.get(name)
  if (quota === null) {
    if (record !== null) state.records.settle(record, OUTCOME.notFound)
    return notFound(name)
  }
  const refusal = forbidden(state, command, null) ?? changedMeanwhile(quota.version, command)
  if (refusal !== null) return refusal
  const use = useOf(state, name, command.principal)
  if (use !== null) return refused('QUOTA_CONFLICT', use)
  quotas.refill(quota)
  quotas.remove(quota)
  state.keyPlans.removeAll(name)
  state.audit.emitQuota('quotaDeleted', name, quota.version, principal)
  return changed(state, quota.version, record)
}

function changed(state: State, version: number, record: RequestRecord | null): Reply {
  if (record !== null) state.records.settle(record, OUTCOME.quota, version)
  return { code: OK, fields: [version, false] }
}

export function replay(_state: State, name: string, record: RequestRecord): Reply {
  if (record.outcome === OUTCOME.quota) return { code: OK, fields: [record.ref, true] }
  return record.outcome === OUTCOME.notFound ? notFound(name) : refused('STALE', STALE_DETAIL)
}

const notFound = (name: string) => refused('QUOTA_NOT_FOUND', `there is no quota ${name}`)

const same = (one: QuotaSpec, other: QuotaSpec): boolean =>
  JSON.stringify(quotaFields(one)) === JSON.stringify(quotaFields(other))
