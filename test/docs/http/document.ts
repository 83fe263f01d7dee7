/** The server's OpenAPI document, and the types of those parts that the HTTP reference reads. */

import { pino } from 'pino'
import { ServerTelemetry } from '#server/api/http/observability/telemetry.js'
import { createApp, memoryReplica } from '../../support/member.js'

export type Named<T> = Readonly<Record<string, T>>

export interface Schema {
  readonly $ref?: string
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly minimum?: number
  readonly maximum?: number
  readonly maxItems?: number
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly required?: readonly string[]
  readonly properties?: Named<Schema>
  readonly additionalProperties?: Schema | boolean
}

export interface Parameter {
  readonly name: string
  readonly in: 'path' | 'query' | 'header'
  readonly required: boolean
  readonly description?: string
  readonly schema: Schema
}

type Content = Named<{ readonly schema: Schema }>

export interface Response {
  readonly description: string
  readonly headers?: Named<unknown>
  readonly content?: Content
  readonly 'x-error-codes'?: readonly string[]
}

export interface Operation {
  readonly tags: readonly string[]
  readonly summary?: string
  readonly description?: string
  readonly parameters: readonly Parameter[]
  readonly requestBody?: { readonly required: boolean; readonly content: Content }
  readonly responses: Named<Response>
}

export interface Document {
  readonly tags: readonly { readonly name: string }[]
  readonly paths: Named<Named<Operation>>
  readonly components: {
    readonly schemas: Named<Schema>
    readonly headers: Named<{ readonly description: string }>
  }
}

/** The document of an in-memory member that has the optional routes too. */
export async function loadDocument(): Promise<Document> {
  const replica = await memoryReplica()
  const { app, services } = await createApp({
    replica,
    metrics: new ServerTelemetry(pino({ enabled: false })),
    backup: () => Promise.reject(new Error('this member only describes its routes')),
  })
  try {
    return (await app.inject('/openapi.json')).json()
  } finally {
    await app.close()
    await services.close()
    await replica.close()
  }
}
