/** Validates a quota's spec against the other quotas: its parent, its children, guarantees and key mappings. */
import { QUOTA_MOVE_FORMAT, type QuotaSet, type QuotaSpec } from '@leasehold/protocol'
import type { AccessView } from '../access.js'
import type { MachineLimits } from '../limits.js'
import type { Quota } from './quota.js'
import type { QuotaLinks } from './quota-links.js'

type Caller = Pick<QuotaSet, 'principal' | 'groups'>

export type TreeQuota = Pick<Quota, 'name' | 'spec' | 'outstanding'>

/** The part of `State` that these checks read. `leasehold apply` runs them on its own copy, before any change. */
export interface QuotaTree {
  readonly quotas: {
    readonly table: { get(name: string): TreeQuota | undefined }
    get(name: string): TreeQuota | null
    readonly links: QuotaLinks
    chain(quota: TreeQuota): readonly TreeQuota[]
  }
  readonly meta: { readonly row: { readonly format: number } }
  readonly limits: Pick<MachineLimits, 'quotaDepthMax'>
  readonly access: Pick<AccessView, 'enabled' | 'rightsOf'>
}

/** Describes the first conflict, or returns null if there is none. */
export function findConflict(state: QuotaTree, name: string, spec: QuotaSpec, caller: Caller): string | null {
  return (
    keysConflict(state, name, spec) ??
    outstandingConflict(state, name, spec) ??
    (spec.perKey ? findDependent(state, name, caller) : treeConflict(state, name, spec))
  )
}

/** Describes a quota that depends on this one, or returns null. Names it only if the caller may read it. */
export function findDependent({ quotas, access }: QuotaTree, name: string, caller: Caller): string | null {
  const dependent = quotas.links.firstDependent(name)
  if (dependent === null) return null
  const hidden = access.enabled && !access.rightsOf(caller.principal, caller.groups).may('quota:read', dependent)
  return `${hidden ? 'another quota' : dependent} uses ${name}`
}

function keysConflict({ quotas }: QuotaTree, name: string, { keys }: QuotaSpec): string | null {
  for (const [key, target] of keys) {
    const other = quotas.get(target)
    if (other === null || target === name) return `key ${key} maps to ${target}, but there is no such quota`
    if (other.spec.perKey) return `key ${key} maps to ${target}, which is itself a per-key quota`
  }
  return null
}

function outstandingConflict({ quotas, meta }: QuotaTree, name: string, spec: QuotaSpec): string | null {
  const before = quotas.table.get(name)
  if (before === undefined || before.outstanding === 0) return null
  const tokens = `${before.outstanding} of its tokens are outstanding`
  if (before.spec.parent !== spec.parent && meta.row.format < QUOTA_MOVE_FORMAT)
    return `${name} cannot change its parent while ${tokens}: that needs format ${QUOTA_MOVE_FORMAT}, so finish upgrading the cluster`
  return before.spec.perKey === spec.perKey ? null : `${name} cannot become a per-key quota while ${tokens}`
}

function treeConflict({ quotas, limits }: QuotaTree, name: string, spec: QuotaSpec): string | null {
  const { parent } = spec
  if (parent === null) return null
  const above = quotas.get(parent)
  if (above === null) return `there is no quota ${parent}`
  if (above.spec.perKey) return `${parent} is a per-key quota and cannot be a parent`
  const chain = quotas.chain(above)
  if (parent === name || chain.some((one) => one.name === name)) return `${name} would be its own ancestor`
  const before = quotas.get(name)?.spec
  const stays = before?.parent === parent
  // The descendants of a quota that keeps its parent were checked when they got their depth.
  const depth = chain.length + 1 + (stays ? 0 : quotas.links.height(name))
  if (depth > limits.quotaDepthMax) return `quotas nest at most ${limits.quotaDepthMax} levels deep, not ${depth}`
  const percent =
    quotas.links.guaranteedPercent(parent) - (stays ? before.guaranteedPercent : 0) + spec.guaranteedPercent
  return percent > 100 ? `the guarantees would add up to ${percent}% of ${parent}; the maximum is 100%` : null
}
