/** Handles KeyPlanSet, which sets or clears one key's plan override. */
import { type KeyPlanSet, OK, OP, planOf, type Reply } from '@leasehold/protocol'
import { digestOf } from '../idempotency/parameter-digest.js'
import { OUTCOME, type RequestRecord } from '../idempotency/record.js'
import { atClusterLimit, refused } from '../replies.js'
import type { State } from '../state.js'
import { once } from './once.js'
import { replay } from './quotas.js'

export function keyPlanSet(state: State, command: KeyPlanSet): Reply {
  const { name, key, plan } = command
  return once(state, command, digestOf([OP.keyPlanSet, name, key, plan]), replay, set)
}

function set(state: State, command: KeyPlanSet, record: RequestRecord | null): Reply {
  const { name, key, plan, principal } = command
  const { quotas, keyPlans, limits } = state
  const quota = quotas.get(name)
  if (quota === null) return refused('QUOTA_NOT_FOUND', `there is no quota ${name}`)
  if (!quota.spec.perKey) return refused('QUOTA_CONFLICT', `${name} is not a per-key quota`)
  if (plan !== null && planOf(quota.spec, plan) === undefined)
    return refused('QUOTA_CONFLICT', `${name} has no plan ${plan}`)
  const before = keyPlans.get(name, key)
  if (before === null && plan !== null && keyPlans.table.size >= limits.keyPlansMax)
    return atClusterLimit('plan override', limits.keyPlansMax)
  if (before !== plan) {
    if (plan === null) keyPlans.remove(name, key)
    else keyPlans.set(name, key, plan)
    state.audit.emitQuota('quotaSet', name, quota.version, principal, key)
  }
  if (record !== null) state.records.settle(record, OUTCOME.quota, quota.version)
  return { code: OK, fields: [quota.version, false] }
}
