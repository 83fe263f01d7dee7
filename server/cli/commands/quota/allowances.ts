/** Changes of allowances: what to send, and the errors of servers that predate them. */
import { hasAllowanceFields, type QuotaSpec, withAllowanceDefaults } from '@leasehold/protocol'
import { CliError } from '../../framework/command.js'

/**
 * The request body that replaces `before`. The server keeps allowances and a time zone that a body omits, and older
 * servers reject those fields, so they are sent if either spec has any. The same goes for empty `plans`.
 */
export function specToSend(spec: QuotaSpec, before: QuotaSpec | null): object {
  const isExplicit = hasAllowanceFields(spec) || (before !== null && hasAllowanceFields(before))
  const { plans, ...rest } = isExplicit ? withAllowanceDefaults(spec) : spec
  return { ...rest, ...(Object.keys(plans).length > 0 && { plans }) }
}

/** A `catch` handler that rewords an older server's rejection of the fields and routes of allowances. */
export function explainOlderServer(error: CliError): never {
  const { code, detail = '' } = error.body ?? {}
  const lacksField = code === 'INVALID_ARGUMENT' && /unknown field.*"(allowances|timeZone)"/.test(detail)
  if (!lacksField && code !== 'ROUTE_NOT_FOUND') throw error
  const message = `the server is too old for allowances: upgrade every member to 0.4.0 or later (${code})`
  throw new CliError(error.exitCode, message, error.body)
}
