/** What to send for a change of a quota's allowances. */
import { hasAllowanceFields, type QuotaSpec, withAllowanceDefaults } from '@leasehold/protocol'

/**
 * The request body that replaces `before`. The server keeps allowances and a time zone that a body omits, and older
 * servers reject those fields, so they are sent if either spec has any. The same goes for empty `plans`.
 */
export function specToSend(spec: QuotaSpec, before: QuotaSpec | null): object {
  const isExplicit = hasAllowanceFields(spec) || (before !== null && hasAllowanceFields(before))
  const { plans, ...rest } = isExplicit ? withAllowanceDefaults(spec) : spec
  return { ...rest, ...(Object.keys(plans).length > 0 && { plans }) }
}
