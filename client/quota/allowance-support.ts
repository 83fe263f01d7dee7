/** Adapts a quota's spec to members that predate allowances. */

import {
  ALLOWANCES_REVISION,
  type QuotaSpec,
  withAllowanceDefaults,
  withoutAllowanceDefaults,
} from '@leasehold/protocol'
import type { RpcDeps } from '../rpc/call-options.js'
import type { RevisionDeps } from '../rpc/older-member.js'

export type MemberDeps = RpcDeps & RevisionDeps

export const knowsAllowances = ({ connections }: RevisionDeps): boolean => connections.revision >= ALLOWANCES_REVISION

/** The spec as the connected member accepts it. An omitted field would keep its stored value. */
export const specForMember = (deps: RevisionDeps, spec: QuotaSpec): QuotaSpec =>
  knowsAllowances(deps) ? withAllowanceDefaults(spec) : withoutAllowanceDefaults(spec)
