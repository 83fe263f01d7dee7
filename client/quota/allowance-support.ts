/** Adapts requests about allowances to older members. Each attempt may reach another member, so each is checked. */

import {
  ALLOWANCES_REVISION,
  type CommandOperation,
  hasAllowanceFields,
  QUOTA_CONDITION_REVISION,
  type QueryOperation,
  type QuotaSpec,
  SUBSCRIPTION_REVISION,
  USAGE_RECORD_REVISION,
  withAllowanceDefaults,
  withoutAllowanceDefaults,
} from '@leasehold/protocol'
import { LeaseholdError } from '../errors.js'
import type { RpcDeps } from '../rpc/call-options.js'
import type { RevisionDeps } from '../rpc/older-member.js'
import { type RequestOptions, type RequestSpec, sendRequest } from '../rpc/request.js'

export type MemberDeps = RpcDeps & RevisionDeps

export const knowsAllowances = ({ connections }: RevisionDeps): boolean => connections.revision >= ALLOWANCES_REVISION

/** Something that a member must support, and that a request must not go without. */
export interface Feature {
  readonly name: string
  readonly revision: number
  /** The releases that have it, as an error names them. */
  readonly releases: string
}

export const ALLOWANCES: Feature = { name: 'allowances', revision: ALLOWANCES_REVISION, releases: '0.4.0 or later' }
export const SUBSCRIPTIONS: Feature = {
  name: 'subscribe()',
  revision: SUBSCRIPTION_REVISION,
  releases: '0.6.0 or later',
}
export const CONDITIONS: Feature = {
  name: 'updateQuota(), or ifVersion for a quota',
  revision: QUOTA_CONDITION_REVISION,
  releases: '0.6.0 or later',
}

/** One of the options and methods that came with USAGE_RECORD_REVISION. */
export const usageRecordFeature = (name: string): Feature => ({
  name,
  revision: USAGE_RECORD_REVISION,
  releases: '0.5.0 or later',
})

/** The spec as the connected member accepts it. An omitted field would keep its stored value. */
export const specForMember = (deps: RevisionDeps, spec: QuotaSpec): QuotaSpec =>
  knowsAllowances(deps) ? withAllowanceDefaults(spec) : withoutAllowanceDefaults(spec)

export const featureOfSpec = (spec: QuotaSpec): Feature | null =>
  hasAllowanceFields(withoutAllowanceDefaults(spec)) ? ALLOWANCES : null

/** Like `sendRequest`, but fails with UPGRADE_PENDING instead of sending an attempt to a member that lacks `feature`. */
export function sendIfSupported<D extends CommandOperation | QueryOperation, T, E = never>(
  deps: MemberDeps,
  options: RequestOptions,
  feature: Feature | null,
  request: RequestSpec<D, T, E>,
): Promise<T | E> {
  if (feature === null) return sendRequest(deps, options, request)
  const detail = `the member does not support ${feature.name}; upgrade every member to ${feature.releases}`
  const { operation, ok, error } = request
  return sendRequest(deps, options, {
    operation,
    ok,
    ...(error && { error }),
    get args() {
      if (deps.connections.revision < feature.revision) throw new Error(detail)
      return request.args
    },
  }).catch((error: unknown) => {
    if (!(error instanceof LeaseholdError) || error.message !== detail) throw error
    throw new LeaseholdError('UPGRADE_PENDING', detail, { executed: error.executed })
  })
}
