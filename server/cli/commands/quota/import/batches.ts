/**
 * Sends one batch of `quota import`: in one request, or to an older member in one request for each change.
 *
 * Each change sets one value, and no two set the same one, so repeating or reordering them is harmless. They carry no
 * Idempotency-Key, because a large file would use up the principal's idempotency records.
 */
import { LIMITS } from '@leasehold/protocol'
import type { Body } from '../../../api/bodies.js'
import type { ApiRequest, HttpClient } from '../../../api/http-client.js'
import { problemError } from '../../../api/problem.js'
import { CliError } from '../../../framework/command.js'
import { keyPath, quotaPath } from '../format.js'
import type { Change } from './plan.js'

/** Concurrent requests to an older member. */
export const REQUESTS_MAX = 32

export interface Failure {
  readonly change: Change
  readonly error: CliError
}

interface BatchResult {
  /** How many of the first changes were sent. */
  readonly sent: number
  readonly failures: readonly Failure[]
}

export class BatchSender {
  readonly #http: HttpClient
  readonly #name: string
  #hasBulkRoute = true

  constructor(http: HttpClient, name: string) {
    this.#http = http
    this.#name = name
  }

  /** Sends as many of the first changes as fit in a batch. */
  async send(changes: readonly Change[]): Promise<BatchResult> {
    if (this.#hasBulkRoute) {
      const batch = fitInBody(changes)
      const failures = await this.#sendBulk(batch)
      const code = failures[0]?.error.body?.code
      if (code !== 'METHOD_NOT_ALLOWED' && code !== 'ROUTE_NOT_FOUND') return { sent: batch.length, failures }
      this.#hasBulkRoute = false
    }
    const results = await Promise.all(changes.slice(0, REQUESTS_MAX).map((change) => this.#sendOne(change)))
    return { sent: results.length, failures: results.flat() }
  }

  #sendBulk(batch: readonly Change[]): Promise<Failure[]> {
    const [path, body] = [quotaPath(this.#name, '/assignments'), { changes: batch.map(changeBody) }]
    return this.#http.request<Body<'AssignmentsChanged'>>({ method: 'POST', path, body, repeatable: true }).then(
      ({ body }) =>
        body.failures.map(({ index, problem }) => ({ change: batch[index]!, error: problemError(problem) })),
      (error) => failAll(batch, error),
    )
  }

  #sendOne(change: Change): Promise<Failure[]> {
    const { key, field, to } = change
    const path = keyPath(this.#name, key, field === 'anchor' ? '/anchor' : '')
    const query: ApiRequest = to === null ? { method: 'DELETE', path } : { method: 'PUT', path, body: { [field]: to } }
    return this.#http.request({ ...query, repeatable: true }).then(
      () => [],
      (error) => failAll([change], error),
    )
  }
}

const changeBody = ({ key, field, to }: Change): object => ({ key, [field]: to })

function fitInBody(changes: readonly Change[]): readonly Change[] {
  let bytes = '{"changes":[]}'.length
  for (const [at, change] of changes.entries()) {
    bytes += Buffer.byteLength(`${JSON.stringify(changeBody(change))},`)
    if (bytes > LIMITS.httpBodyBytesMax) return changes.slice(0, at)
  }
  return changes
}

function failAll(changes: readonly Change[], error: unknown): Failure[] {
  if (!(error instanceof CliError)) throw error
  return changes.map((change) => ({ change, error }))
}
