/** Builds the OpenAPI 3.1 document from the registered routes and their validation schemas. */

import type { RouteOptions } from 'fastify'
import { defaultToEmptyBody } from '../request/content-negotiation.js'
import * as access from '../schemas/access.js'
import * as assignments from '../schemas/assignments.js'
import * as common from '../schemas/common.js'
import { Headers } from '../schemas/common.js'
import * as jobs from '../schemas/jobs.js'
import * as leaseReads from '../schemas/lease-reads.js'
import { isKeptIfOmitted } from '../schemas/nullable-lists.js'
import * as pool from '../schemas/pool.js'
import * as quota from '../schemas/quota.js'
import * as quotaReports from '../schemas/quota-reports.js'
import * as quotaTakes from '../schemas/quota-takes.js'
import { fitsInt32 } from '../schemas/widths.js'
import { TAGS, tagOf } from './tags.js'

interface Response {
  readonly description: string
  readonly content?: Readonly<Record<string, { readonly schema: Schema }>>
  readonly 'x-error-codes'?: readonly string[]
}

const header = (description: string, schema: Schema = { type: 'string' }) => ({
  description,
  schema: { ...schema, ...widthOf(schema) },
})

const RESPONSE_HEADERS = {
  ETag: header('Identifies this state of the resource, for If-Match or If-None-Match'),
  Location: header('The same request at the leader'),
  RateLimit: header(
    '`"QUOTA";r=TOKENS;t=SECONDS`: `r` tokens remain, and more arrive in `t` seconds. With several limits, ' +
      'an item for each follows, such as `"QUOTA:month"`, whose `t` is the time until that limit is full ' +
      'again. Those items are omitted if the headers would exceed 2.5 KiB. In a denial, Retry-After equals ' +
      'the first `t`. The format is that of draft-ietf-httpapi-ratelimit-headers',
  ),
  'RateLimit-Policy': header(
    '`"QUOTA";q=TOKENS;w=SECONDS`: the sustained rate is `q` tokens per `w` seconds, within 1%. It has the ' +
      'same items as RateLimit. `q` is the burst and `w` its refill time, both scaled up if `w` would be ' +
      'fractional',
  ),
  'Retry-After': header('Seconds to wait before retrying; retryAfterMs is more precise', { type: 'integer' }),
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
  const { schemas } = components
  // oapi-codegen declares a Go type of this name for each operation, so a schema that has it needs another name in Go.
  const goWrappers = routes.map(({ schema }) => `${typeNameOf(schema!.operationId!)}Response`)
  return {
    openapi: '3.1.0',
    info: {
      title: 'Leasehold',
      version,
      description:
        'Fenced leases, rate limits and shuffle shards. Errors are problem documents with a stable code. Bodies are JSON in UTF-8, or MessagePack without extension types, at most 5 levels deep.',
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
      schemas: mapValues(schemas, (schema, name) =>
        goWrappers.includes(name) ? { ...schema, 'x-go-name': name.replace(/Response$/, 'Result') } : schema,
      ),
      headers: RESPONSE_HEADERS,
      securitySchemes: { bearer: { type: 'http', scheme: 'bearer', description: 'API key or JWT' } },
    },
  }
}

const typeNameOf = (operationId: string): string => operationId.replace(/^./, (first) => first.toUpperCase())

function operationOf({ url, schema, config, preValidation }: RouteOptions, components: Components): object {
  const { operationId, summary, description, params, querystring, headers, body, response } = schema!
  const typeName = typeNameOf(operationId!)
  const anonymous = config?.anonymous === true
  const ownHeaders = headers as Schema | undefined
  const responseOf = ({ description, content, 'x-error-codes': codes }: Response, status: string) => {
    const own = Number(status) < 400 || status === '429' ? (schema!.responseHeaders ?? []) : []
    const names = [
      'X-Request-Id',
      // A field that needs a newer format is rejected with a retry time.
      ...(url.startsWith('/v1/leases') && status === '400' ? ['Retry-After'] : []),
      ...own,
      ...(HEADERS_BY_STATUS[status] ?? []),
    ]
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
      ...parametersOf('header', anonymous ? ownHeaders : withCommonHeaders(ownHeaders), components),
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

/** Hooks read the common headers on every route, whichever headers its own schema lists. */
function withCommonHeaders(own: Schema = {}): Schema {
  return { ...own, properties: { ...Headers.properties, ...own.properties } }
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

/** The JSON Schema keywords that nest schemas or that are rewritten here. */
interface Schema {
  readonly type?: string
  readonly description?: string
  readonly default?: unknown
  readonly const?: unknown
  readonly minimum?: number
  readonly maximum?: number
  readonly required?: readonly string[]
  readonly additionalProperties?: unknown
  readonly properties?: Readonly<Record<string, Schema>>
  readonly patternProperties?: Readonly<Record<string, Schema>>
  readonly items?: Schema
  readonly anyOf?: readonly Schema[]
}

/**
 * Without a width, an integer has 32 bits in Java, and any other number has 32 bits in Go. `x-go-type` keeps the types
 * that earlier documents gave where they were wide enough: `int` in Go, and `BigDecimal` in Java, which a format would change.
 */
function widthOf(schema: Schema): object {
  if (schema.type === 'number') return { 'x-go-type': 'float64' }
  if (schema.type !== 'integer') return {}
  return fitsInt32(schema) ? { format: 'int32', 'x-go-type': 'int' } : { format: 'int64' }
}

/** For a collection, because oapi-codegen turns a nullable array of objects into one object if it is an `anyOf`. */
const orNull = (schema: Schema): object => ({ ...schema, type: [schema.type, 'null'] })

const mapValues = <T, U>(record: Readonly<Record<string, T>>, map: (value: T, key: string) => U) =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value, key)]))

/**
 * The document's named schemas. An object schema that `schemas/` exports is published under the name of its export, so
 * renaming one renames a type in every generated client.
 */
class Components {
  /** Only those that the document refers to. */
  readonly schemas: Record<string, object> = {}
  readonly #names = new Map<unknown, string>(
    [access, assignments, common, jobs, leaseReads, pool, quota, quotaReports, quotaTakes]
      .flatMap(Object.entries)
      .map(([name, schema]) => [schema, name]),
  )
  readonly #sources = new Map<string, Schema>()

  /** A reference to an object schema that is exported or has a `fallbackName`. Any other schema is inlined. */
  refer(schema: Schema, fallbackName?: string): object {
    const name = this.#names.get(schema) ?? fallbackName
    if (name === undefined || schema.type !== 'object') return this.#convert(schema)
    const source = this.#sources.get(name)
    if (source === undefined) {
      this.#sources.set(name, schema)
      this.schemas[name] = this.#convert(schema)
    } else if (source !== schema) throw new Error(`two schemas are named ${name}: rename one`)
    return { $ref: `#/components/schemas/${name}` }
  }

  /** Rewrites a schema into the forms that code generators handle best. */
  #convert(schema: Schema): object {
    const { properties, patternProperties, items, anyOf, default: fallback, ...rest } = schema
    if (anyOf?.map(({ type }) => type).join() === 'array,null') return orNull({ ...rest, ...this.refer(anyOf[0]!) })
    const isEnum = anyOf?.every((option) => typeof option.const === 'string')
    return {
      ...rest,
      ...widthOf(schema),
      // Generators make a field with a `default` required, or send it: some routes reject that, such as a check-in.
      ...(fallback !== undefined && { description: `${rest.description}. Default: ${fallback}` }),
      ...(properties && { properties: mapValues(properties, (_, name) => this.#field(schema, name)) }),
      ...(patternProperties && { additionalProperties: this.refer(Object.values(patternProperties)[0]!) }),
      ...(items && { items: this.refer(items) }),
      ...(anyOf && isEnum && { type: 'string', enum: anyOf.map((option) => option.const) }),
      ...(anyOf && !isEnum && { anyOf: anyOf.map((option) => this.refer(option)) }),
    }
  }

  /** Keeps generated clients from sending an optional field of a request that the program has not set. */
  #field(owner: Schema, name: string): object {
    const field: Schema = this.refer(owner.properties![name]!)
    const isRequest = owner.additionalProperties === false
    if (!isRequest || owner.required?.includes(name)) return field
    // Without `x-omitempty`, Go sends null for each nullable field.
    if (isKeptIfOmitted(owner, name)) return { ...orNull(field), 'x-omitempty': true }
    return field.anyOf?.some(({ type }) => type === 'null') ? { ...field, 'x-omitempty': true } : field
  }
}
