/** Runs the login guide's Python program while a Node.js service has a login of the same account in flight. */
import { createClient } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import t from '#tap'
import { scratch, serving } from '../../support/process.js'
import { HANG_MS, waitFor } from '../../support/until.js'
import { modulesMissing, sourceOf, startProgram } from './programs.js'

const LOGIN = `
response = app.test_client().post("/login", json={"user": "Erin", "password": "right"})
print(response.status_code, "retry:", response.headers["Retry-After"])
`

const skip = modulesMissing('flask')
t.test('the Python program sees the marks of Node.js', { skip }, async (t) => {
  const { url } = await serving(t, scratch(t))
  const client = createClient({ endpoints: [url], timeout: HANG_MS })
  t.teardown(() => client.close())
  await client.setQuota('logins', { perKey: true, bandwidths: [{ tokens: 5, perMs: 3_600_000 }] })

  const source =
    sourceOf('examples/login-protection.md', 'python', { 'wait="2s", timeout="2s"': 'timeout="30s"' }) + LOGIN
  const limit = rateLimitFetch(client, 'logins', { key: () => 'erin', cost: 5, count: [401], wait: '30s' })
  const login = limit(async () => {
    const program = startProgram(t, 'python', source, { LEASEHOLD_URL: url })
    await waitFor('the program ends', () => program.child.exitCode !== null && program.child.stdout?.readableEnded)
    return new Response(program.output())
  })
  const response = await login(new Request('http://localhost/'))
  t.equal(await response.text(), '429 retry: 1\n')
})
