/**
 * An HTTP client for tests that checks every response against /openapi.json. An undocumented path, status or body fails
 * the test, whatever else the test asserts.
 */
import type { Test } from 'tap'
import { Compile } from 'typebox/schema'
import type { Served } from '../../support/member.js'

export interface CheckedResponse {
  readonly status: number
  readonly headers: Headers
  readonly body: Readonly<Record<string, unknown>>
}

export type ApiClient = (
  method: string,
  path: string,
  body?: unknown,
  headers?: Record<string, string>,
) => Promise<CheckedResponse>

interface OpenApiDocument {
  readonly paths: Readonly<Record<string, Readonly<Record<string, { responses?: Readonly<Record<string, Content>> }>>>>
}
interface Content {
  readonly content?: Readonly<Record<string, { readonly schema: object }>>
}

/** Returns how a response deviates from the document, or null if it conforms. */
export type ResponseChecker = (
  method: string,
  path: string,
  status: number,
  type: string,
  body: unknown,
) => string | null

export function createChecker(document: OpenApiDocument): ResponseChecker {
  const checks = new Map<object, ReturnType<typeof Compile>>()
  return (method, path, status, type, body) => {
    const schema = schemaOf(document, method, path, status, type)
    if (schema === null) return `${method} ${path}: ${status} ${type} is not described`
    let check = checks.get(schema)
    if (check === undefined) {
      check = Compile(schema)
      checks.set(schema, check)
    }
    return check.Check(body) ? null : `${method} ${path}: ${status} is not as described: ${JSON.stringify(body)}`
  }
}

export async function fetchDocument(served: Served): Promise<OpenApiDocument> {
  return (await (await fetch(`${served.url}/openapi.json`)).json()) as OpenApiDocument
}

export async function createApiClient(t: Test, served: Served): Promise<ApiClient> {
  const checkResponse = createChecker(await fetchDocument(served))
  return async (method, path, body, headers = {}) => {
    const response = await fetch(served.url + path, {
      method,
      ...(body !== undefined && { body: JSON.stringify(body) }),
      headers: { ...(body !== undefined && { 'content-type': 'application/json' }), ...headers },
    })
    const answer = (await response.json()) as CheckedResponse['body']
    const type = response.headers.get('content-type')?.replace(/;.*$/, '') ?? ''
    const wrong = checkResponse(method, path, response.status, type, answer)
    if (wrong !== null) t.fail(wrong)
    return { status: response.status, headers: response.headers, body: answer }
  }
}

function schemaOf(
  document: OpenApiDocument,
  method: string,
  path: string,
  status: number,
  type: string,
): object | null {
  const plain = path.replace(/\?.*$/, '')
  const template = Object.keys(document.paths).find(
    (each) =>
      new RegExp(`^${each.replaceAll(/\{[a-z]+\}/g, '[^/]+')}$`).test(plain) &&
      document.paths[each]?.[method.toLowerCase()] !== undefined,
  )
  const operation = template === undefined ? undefined : document.paths[template]?.[method.toLowerCase()]
  return operation?.responses?.[status]?.content?.[type]?.schema ?? null
}
