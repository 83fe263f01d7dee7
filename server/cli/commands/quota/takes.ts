/** Counts of recent takes, as `quota list`, `quota top` and `quota get` show them. */
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { CliError, type Io } from '../../framework/command.js'
import { formatTime, jsonLine, table } from '../../io/output.js'
import { kindText, limitText, quotaPath } from './format.js'

export function takesText({ admitted, denied, shadowDenied }: Body<'TakeCounts'>): string {
  const shadow = shadowDenied > 0 ? ` (${shadowDenied} only in shadow mode)` : ''
  return `${admitted} admitted${shadow} and ${denied} denied in the last 5 minutes`
}

type Coverage = Pick<Body<'Top'>, 'missingMembers' | 'restartedMembers' | 'completeSince'>

export function warnOfMissing({ missingMembers, restartedMembers = [], completeSince }: Coverage, io: Io): void {
  if (missingMembers !== undefined) io.err(`takes at ${missingMembers.join(', ')} are not counted: no report arrived\n`)
  if (completeSince === undefined) return
  const since = formatTime(Date.parse(completeSince))
  io.err(`counts before ${since} are incomplete, because ${restartedMembers.join(', ')} restarted or joined\n`)
}

/** Null if the server is too old to count takes. */
export async function readActivity(http: HttpClient, name: string): Promise<Body<'QuotaActivity'> | null> {
  try {
    return (await http.request<Body<'QuotaActivity'>>({ method: 'GET', path: quotaPath(name, '/activity') })).body
  } catch (error) {
    if (error instanceof CliError && error.body?.code === 'ROUTE_NOT_FOUND') return null
    throw error
  }
}

export async function listDenied(
  http: HttpClient,
  {
    prefix = '',
    limit,
    json,
  }: { readonly prefix?: string | undefined; readonly limit: number; readonly json: boolean },
  io: Io,
): Promise<void> {
  const path = `/v1/quotas?${new URLSearchParams({ order: 'denied', prefix, limit: String(limit) })}`
  const response = await http.request<Body<'QuotaPage'>>({ method: 'GET', path })
  if (json) return io.out(jsonLine(response))
  const rows = response.body.quotas.map((quota) => {
    const { denied, shadowDenied, admitted } = quota.takes!
    return [quota.name, ...[denied, shadowDenied, admitted].map(String), limitText(quota), kindText(quota)]
  })
  const { completeSince } = response.body
  const period =
    completeSince === undefined ? 'in the last 5 minutes' : `since ${formatTime(Date.parse(completeSince))}`
  if (rows.length === 0) io.err(`no quota has denied a take ${period}\n`)
  else await io.out(table(['NAME', 'DENIED', 'WOULD-DENY', 'ADMITTED', 'LIMIT', 'KIND'], rows, io.color))
  warnOfMissing(response.body, io)
}
