/** Builds the OpenAPI 3.1 document from the registered routes and their validation schemas. */
import type { RouteOptions } from 'fastify'
import { defaultToEmptyBody } from '../request/content-negotiation.js'
import { Headers } from '../schemas/common.js'
import { Components, mapValues, type Schema } from './components.js'
import { TAGS, tagOf } from './tags.js'

interface Response {
  readonly description: string
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>
  readonly 'x-error-codes'?: readonly string[]
}

const header = (description: string, type = 'string') => ({ description, schema: { type } })

const RESPONSE_HEADERS = {
  ETag: header('Identifies this state of the resource, for If-Match or If-None-Match'),
  Location: header('The same request at the leader'),
  RateLimit: header('"QUOTA";r=TOKENS;t=SECONDS: r tokens remain, and more arrive in t seconds'),
  'RateLimit-Policy': header('"QUOTA";q=TOKENS;w=SECONDS: the sustained rate is q tokens per w seconds'),
  'Retry-After': header('Seconds to wait before retrying; retryAfterMs is more precise', 'integer'),
  'WWW-Authenticate': header('The authentication scheme: Bearer'),
  'X-Request-Id': header('Identifies the request in the server log'),
} as const

export type ResponseHeader = keyof typeof RESPONSE_HEADERS

const HEADERS_BY_STATUS: Readonly<Record<string, readonly ResponseHeader[]>> = {
  307: ['Location'],
  401: ['WWW-Authenticate'],
  429: ['Retry-After'],
  503: ['Retry-After'],
  504: ['Retry-After'],
}

export function buildDocument(routes: readonly RouteOptions[], version: string): object {
  const components = new Components()
  const paths: Record<string, Record<string, object>> = {}
  for (const route of routes) {
    const path = route.url.replaceAll(/:(\w+)/g, '{$1}')
    paths[path] = { ...paths[path], [String(route.method).toLowerCase()]: operationOf(route, components) }
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Leasehold',
      version,
      description: 'Fenced leases, rate limits and shuffle shards. Errors are problem documents with a stable code.',
      license: { name: 'Apache-2.0', url: 'https://www.apache.org/licenses/LICENSE-2.0' },
    },
    servers: [
      { url: '/', description: 'The member that served this document' },
      { url: 'http://127.0.0.1:7420', description: 'A local server with the default address' },
    ],
    // No bearer credential is needed with a client certificate, or while authentication is disabled.
    security: [{ bearer: [] }, {}],
    tags: TAGS.map(({ name, description }) => ({ name, description })),
    paths,
    components: {
      schemas: components.schemas,
      headers: RESPONSE_HEADERS,
      securitySchemes: { bearer: { type: 'http', scheme: 'bearer', description: 'API key or JWT' } },
    },
  }
}

function operationOf({ url, schema, config, preValidation }: RouteOptions, components: Components): object {
  const { operationId, summary, description, params, querystring, headers, body, response } = schema!
  const typeName = operationId!.replace(/^./, (first) => first.toUpperCase())
  const anonymous = config?.anonymous === true
  const responseOf = ({ description, content, 'x-error-codes': codes }: Response, status: string) => {
    const own = Number(status) < 400 || status === '429' ? (schema!.responseHeaders ?? []) : []
    const names = ['X-Request-Id', ...own, ...(HEADERS_BY_STATUS[status] ?? [])]
    return {
      description,
      headers: Object.fromEntries(names.map((name) => [name, { $ref: `#/components/headers/${name}` }])),
      content:
        content && mapValues(content, (media) => ({ schema: components.refer(media.schema, `${typeName}Response`) })),
      'x-error-codes': codes,
    }
  }
  return {
    operationId,
    tags: [tagOf(url)],
    summary,
    description,
    ...(anonymous && { security: [] }),
    parameters: [
      ...parametersOf('path', params as Schema | undefined, components),
      ...parametersOf('query', querystring as Schema | undefined, components),
      ...parametersOf('header', (headers ?? (anonymous ? undefined : Headers)) as Schema | undefined, components),
    ],
    ...(body !== undefined && {
      requestBody: {
        required: preValidation !== defaultToEmptyBody,
        content: { 'application/json': { schema: components.refer(body as Schema, `${typeName}Body`) } },
      },
    }),
    responses: mapValues(response as Record<string, Response>, responseOf),
  }
}

function parametersOf(
  place: string,
  { properties = {}, required = [] }: Schema = {},
  components: Components,
): object[] {
  return Object.entries(properties).map(([name, field]) => {
    const { description, ...schema } = components.refer(field) as Schema
    return { name, in: place, required: required.includes(name), description, schema }
  })
}
