/** What a route needs to be in the OpenAPI document, from which docs/reference/http.md is generated. */
import { describeRoutes } from '@leasehold/server/http'
import { fastify } from 'fastify'
import t from '#tap'

t.test('a route cannot be registered without a unique operationId and a tag', async (t) => {
  const app = fastify()
  describeRoutes(app, { version: '0' })
  const add = (url: string, schema: object) => () => app.get(url, { schema }, () => '')
  t.doesNotThrow(add('/v1/leases/a', { operationId: 'a' }))
  t.doesNotThrow(add('/hidden', { hide: true }))
  t.throws(add('/v1/leases/b', {}), /GET \/v1\/leases\/b must have a unique schema.operationId/)
  t.throws(add('/v1/leases/c', { operationId: 'a' }), /unique/)
  t.throws(add('/v1/other', { operationId: 'd' }), /has no tag/)
})
