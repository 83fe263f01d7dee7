import { createTraceparent, parseTraceparent } from '@leasehold/server/http'
import t from '#tap'
import { realRandom } from '../../../support/real.js'

const TRACE = '0af7651916cd43dd8448eb211c80319c'
const PARENT = 'b7ad6b7169203331'

/** The traceparent that would be logged for a request with these headers. */
function loggedTraceparent(...headers: string[]): string | null {
  const joined = headers.length === 0 ? {} : { traceparent: headers.join(', ') }
  const trace = parseTraceparent({ headers: joined, rawHeaders: headers.flatMap((header) => ['TraceParent', header]) })
  return trace === null ? null : createTraceparent(trace, realRandom)
}

t.test('a valid header keeps its trace ID and gets a new span ID', async (t) => {
  const valid: [string, string][] = [
    [`00-${TRACE}-${PARENT}-01`, '01'],
    [`00-${TRACE}-${PARENT}-00`, '00'],
    [`00-${TRACE}-${PARENT}-fe`, '00'],
    [`cc-${TRACE}-${PARENT}-03`, '01'],
    [`cc-${TRACE}-${PARENT}-01-what-the-future-will-be-like`, '01'],
  ]
  for (const [header, flags] of valid) {
    const [version, trace, span, sampled] = loggedTraceparent(header)!.split('-')
    t.same([version, trace, sampled], ['00', TRACE, flags], header)
    t.match(span, /^[0-9a-f]{16}$/)
    t.not(span, PARENT)
  }
  t.not(
    loggedTraceparent(`00-${TRACE}-${PARENT}-01`),
    loggedTraceparent(`00-${TRACE}-${PARENT}-01`),
    'two requests are two spans',
  )
})

t.test('an invalid header starts a new trace', async (t) => {
  const invalid = [
    [''],
    [TRACE],
    [`ff-${TRACE}-${PARENT}-01`],
    [`00-${'0'.repeat(32)}-${PARENT}-01`],
    [`00-${TRACE}-${'0'.repeat(16)}-01`],
    [`00-${TRACE}-${PARENT}-01-more`],
    [`cc-${TRACE}-${PARENT}-01more`],
    [`00-${TRACE.toUpperCase()}-${PARENT}-01`],
    [`00-${TRACE}-${PARENT}-1`],
    [`00-${TRACE}-${PARENT}-01`, `00-${TRACE}-${PARENT}-01`],
    [`cc-${TRACE}-${PARENT}-01-x`, `cc-${TRACE}-${PARENT}-01-x`],
  ]
  for (const headers of invalid) {
    const [, trace] = loggedTraceparent(...headers)!.split('-')
    t.match(trace, /^(?!0{32})[0-9a-f]{32}$/, headers.join())
    t.not(trace, TRACE, headers.join())
  }
  t.equal(loggedTraceparent(), null, 'no header, no trace')
})
