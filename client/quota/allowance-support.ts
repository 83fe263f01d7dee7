/** Adapts requests to members that predate allowances. Each attempt may reach another member, so each is checked. */

import {
  ALLOWANCES_REVISION,
  type CommandOperation,
  hasAllowanceFields,
  type QueryOperation,
  type QuotaSpec,
  withAllowanceDefaults,
  withoutAllowanceDefaults,
} from '@leasehold/protocol'
import { LeaseholdError } from '../errors.js'
import type { RpcDeps } from '../rpc/call-options.js'
import type { RevisionDeps } from '../rpc/older-member.js'
import { type RequestOptions, type RequestSpec, sendRequest } from '../rpc/request.js'

export type MemberDeps = RpcDeps & RevisionDeps

export const knowsAllowances = ({ connections }: RevisionDeps): boolean => connections.revision >= ALLOWANCES_REVISION

/** The spec as the connected member accepts it, or null if it cannot. An omitted field would keep its stored value. */
export function specForMember(deps: RevisionDeps, spec: QuotaSpec): QuotaSpec | null {
  if (knowsAllowances(deps)) return withAllowanceDefaults(spec)
  const plain = withoutAllowanceDefaults(spec)
  return hasAllowanceFields(plain) ? null : plain
}

/** Like `sendRequest`, but fails with UPGRADE_PENDING when `argsNow` returns null for the member of an attempt. */
export async function sendIfSupported<D extends CommandOperation | QueryOperation, T>(
  deps: MemberDeps,
  options: RequestOptions,
  {
    argsNow,
    operation,
    ok,
  }: Pick<RequestSpec<D, T>, 'operation' | 'ok'> & { argsNow(): RequestSpec<D, T>['args'] | null },
): Promise<T> {
  const detail = 'the member does not support allowances; upgrade every member to 0.4.0 or later'
  try {
    return await sendRequest(deps, options, {
      operation,
      ok,
      get args() {
        const args = argsNow()
        if (args === null) throw new Error(detail)
        return args
      },
    })
  } catch (error) {
    if (!(error instanceof LeaseholdError) || error.message !== detail) throw error
    throw new LeaseholdError('UPGRADE_PENDING', detail, { executed: error.executed })
  }
}
