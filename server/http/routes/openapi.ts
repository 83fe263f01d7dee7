/**
 * Serves the OpenAPI document, generated from the validation schemas. It is rarely requested, so the generator is
 * loaded and run on first use.
 */
import { fastify, type RouteOptions } from 'fastify'
import type { App, Context } from '../context.js'

/** Call before registering routes, to record them. Returns a function that builds the document once. */
export function describeRoutes(app: App, { version }: Context): () => Promise<string> {
  const routes: RouteOptions[] = []
  app.addHook('onRoute', (route) => void routes.push(route))
  let document: Promise<string> | undefined
  return () => {
    document ??= buildDocument(routes, version)
    return document
  }
}

export function openapiRoute(app: App, document: () => Promise<string>): void {
  app.get(
    '/openapi.json',
    { config: { ignoresAccept: true, needs: 'principal' }, schema: { hide: true } },
    async (_request, reply) => reply.type('application/json').send(await document()),
  )
}

/** Registers the same routes on a temporary Fastify instance that never listens. */
async function buildDocument(routes: readonly RouteOptions[], version: string): Promise<string> {
  const { default: swagger } = await import('@fastify/swagger')
  const app = fastify({ exposeHeadRoutes: false })
  app.setValidatorCompiler(() => () => true)
  app.setSerializerCompiler(() => JSON.stringify)
  await app.register(swagger, {
    openapi: {
      openapi: '3.1.0',
      components: { securitySchemes: { bearer: { type: 'http', scheme: 'bearer', description: 'API key or JWT' } } },
      // No bearer credential is needed with a client certificate, or while authentication is disabled.
      security: [{ bearer: [] }, {}],
      info: {
        title: 'Leasehold',
        version,
        description: 'Fenced leases, rate limits and shuffle shards. Errors are problem documents with a stable code.',
        license: { name: 'Apache-2.0', url: 'https://www.apache.org/licenses/LICENSE-2.0' },
      },
    },
  })
  for (const { method, url, schema } of routes) {
    if (schema !== undefined) app.route({ method, url, schema, handler: () => {} })
  }
  await app.ready()
  const document = JSON.stringify(app.swagger())
  await app.close()
  return document
}
