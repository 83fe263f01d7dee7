/** Runs the login guide's Python program, also while a Node.js service has a login of the same account in flight. */
import { createClient } from '@leasehold/client'
import { rateLimitFetch } from '@leasehold/client/ratelimit'
import t from '#tap'
import { scratch, serving } from '../support/process.js'
import { HANG_MS, waitFor } from '../support/until.js'
import { modulesMissing, sourceOf, startProgram } from './programs.js'

const PATIENT = { 'wait=10, timeout=2': 'wait=120, timeout=30' }
const IMPATIENT_LOGIN = `
@app.post("/once")
@rate_limit(logins, key=lambda request: "erin", count=[401], timeout=30)
def once():
    return ""

with ThreadPoolExecutor(20)`
const PRINT_RETRY = 'print("retry:", app.test_client().post("/once").headers["Retry-After"]); print("carol:"'

const skip = modulesMissing('flask')
t.test('the Python program limits guesses, and sees marks of Node.js', { skip }, async (t) => {
  const { url } = await serving(t, scratch(t))
  const client = createClient({ endpoints: [url], timeout: HANG_MS })
  t.teardown(() => client.close())
  await client.setQuota('logins', { perKey: true, bandwidths: [{ tokens: 5, perMs: 3_600_000 }] })

  const edits = { ...PATIENT, '\nwith ThreadPoolExecutor(20)': IMPATIENT_LOGIN, 'print("carol:"': PRINT_RETRY }
  const source = sourceOf('docs/guides/login-protection.md', 'python', edits)
  const limit = rateLimitFetch(client, 'logins', { key: () => 'erin', cost: 5, count: [401], wait: '30s' })
  const login = limit(async () => {
    const program = startProgram(t, 'python', source, { LEASEHOLD_URL: url })
    await waitFor('the program ends', () => program.child.exitCode !== null && program.child.stdout?.readableEnded)
    return new Response(program.output())
  })
  const response = await login(new Request('http://localhost/'))
  t.equal(await response.text(), `retry: 1\ncarol:${' 200'.repeat(7)}\nguesses checked: 5\n`)
})
