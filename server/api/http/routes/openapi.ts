/** Serves the OpenAPI document. It is rarely requested, so it is built on first use. */
import type { RouteOptions } from 'fastify'
import type { App, Context } from '../context.js'
import { buildDocument, type ResponseHeader } from '../openapi/document.js'
import { tagOf } from '../openapi/tags.js'

declare module 'fastify' {
  interface FastifySchema {
    /** Leaves the route out of the document. */
    hide?: boolean
    /** The name of the method in generated clients. Required unless the route is hidden. */
    operationId?: string
    summary?: string
    description?: string
    /** The headers of its successful and 429 responses, besides those that follow from the status. */
    responseHeaders?: readonly ResponseHeader[]
  }
}

/** Call before registering routes, to check and record them. Returns a function that builds the document once. */
export function describeRoutes(app: App, { version }: Pick<Context, 'version'>): () => string {
  const routes = new Map<string, RouteOptions>()
  app.addHook('onRoute', (route) => {
    const { method, url, schema: { hide, operationId } = {} } = route
    if (hide === true || method === 'HEAD') return
    if (operationId === undefined || routes.has(operationId))
      throw new Error(`${method} ${url} must have a unique schema.operationId`)
    if (tagOf(url) === undefined) throw new Error(`${method} ${url} has no tag: add its path to openapi/tags.ts`)
    routes.set(operationId, route)
  })
  let document: string | undefined
  return () => {
    document ??= JSON.stringify(buildDocument([...routes.values()], version))
    return document
  }
}

export function openapiRoute(app: App, document: () => string): void {
  app.get(
    '/openapi.json',
    { config: { ignoresAccept: true, needs: 'principal' }, schema: { hide: true } },
    async (_request, reply) => reply.type('application/json').send(document()),
  )
}
