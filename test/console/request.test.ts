/** Which failures of the console's requests are temporary. */
import { type ApiError, get } from '@leasehold/console/api/request.js'
import t from '#tap'

t.test('a rejection by an older member is temporary, so a poll keeps its data', async (t) => {
  const { fetch } = globalThis
  t.teardown(() => void Object.assign(globalThis, { fetch }))
  const isTemporary = (detail: string) => {
    globalThis.fetch = async () => Response.json({ code: 'INVALID_ARGUMENT', detail }, { status: 400 })
    return get('leases?waiting=true').catch((error: ApiError) => error.isTemporary)
  }
  t.equal(await isTemporary('unknown query parameter: "waiting"'), true)
  t.equal(await isTemporary('after must be the next of a page with order=age'), false)
})

t.test('a missing route of jobs means an older member, and any other one a proxy', async (t) => {
  const { fetch } = globalThis
  t.teardown(() => void Object.assign(globalThis, { fetch }))
  globalThis.fetch = async () => Response.json({ code: 'ROUTE_NOT_FOUND' }, { status: 404 })
  const codeOf = (resource: string) => get(resource).catch((error: ApiError) => error.code)
  for (const resource of ['jobs', 'jobs?limit=50', 'jobs/a%2Fb']) t.equal(await codeOf(resource), 'OLDER_MEMBER')
  t.equal(await codeOf('leases/jobs'), 'ROUTE_NOT_FOUND')
})
