/** What a server answers in place of a success, as one line for people and an exit code. Pure. */
import { ERRORS, type ErrorCode } from '@leasehold/protocol'
import { CliError, EXIT } from '../framework/command.js'
import { printable, seconds } from '../io/output.js'

interface Problem {
  readonly code: ErrorCode
  readonly status?: number
  readonly title?: string
  readonly detail?: string
  readonly retryAfterMs?: number
  readonly holder?: string
  readonly remainingMs?: number
  readonly reason?: string
  readonly token?: number
}

/** A problem document as one line. Exit code 3 where the server is not able to answer now, 1 where it said no. */
export function refusal(problem: Problem, hint = '', status = problem.status ?? 0): CliError {
  const exit = status >= 500 && problem.code !== 'AUDIT_CORRUPT' ? EXIT.unavailable : EXIT.refused
  return new CliError(exit, `${printable(sentence(problem))}${hint}`, problem)
}

/** `body` is null where the answer is not JSON. */
export function refusalOf(status: number, body: unknown, url: string): CliError {
  if (typeof body === 'object' && body !== null && 'code' in body) return refusal(body as Problem, '', status)
  return new CliError(EXIT.unavailable, `${url} answered ${status}, but not as a Leasehold server would`)
}

function sentence(problem: Problem): string {
  const { code } = problem
  if (code === 'LEASE_HELD' && problem.holder !== undefined) {
    return `held by ${problem.holder} for another ${seconds(problem.remainingMs ?? 0)} (${code})`
  }
  if (code === 'LEASE_LOST')
    return `the grant with token ${problem.token ?? '?'} has ended: ${problem.reason} (${code})`
  const row: { title: string; help: string } | undefined = ERRORS[code]
  const said = problem.detail ?? problem.title ?? row?.title ?? 'refused'
  const hint = problem.retryAfterMs ? `; try again in ${seconds(problem.retryAfterMs)}` : ''
  if (code === 'UNAUTHENTICATED' && said.startsWith('access is on'))
    return `${said} (${code}); name its file with --credential-file or LEASEHOLD_CREDENTIAL_FILE`
  return `${said.replace(/\.$/, '')} (${code})${hint}`
}
