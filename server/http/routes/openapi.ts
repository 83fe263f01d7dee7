/**
 * The document of this interface, made from the schemas that check it. Nearly nobody asks a member for it: so what makes it is loaded, and
 * shown the routes, when somebody does.
 */
import { fastify, type RouteOptions } from 'fastify'
import type { App } from '../app.js'
import type { Context } from '../context.js'

/** Before the routes: it listens to their registration. Returns what makes the document. */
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

/** By a server that never listens, with the same routes. */
async function buildDocument(routes: readonly RouteOptions[], version: string): Promise<string> {
  const { default: swagger } = await import('@fastify/swagger')
  const app = fastify({ exposeHeadRoutes: false })
  app.setValidatorCompiler(() => () => true)
  app.setSerializerCompiler(() => JSON.stringify)
  await app.register(swagger, {
    openapi: {
      openapi: '3.1.0',
      components: { securitySchemes: { bearer: { type: 'http', scheme: 'bearer', description: 'A key or a token' } } },
      // None is needed while access is off, or with a client certificate.
      security: [{ bearer: [] }, {}],
      info: {
        title: 'Leasehold',
        version,
        description:
          'Leases with fencing tokens, quotas, and shards. Every error is a problem document with a stable code.',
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
