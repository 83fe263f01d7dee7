import t from '#tap'
import { checkTrace } from './trace.js'

const OPTIONS = { syncedUnder: '/data/', handshakes: 0 }
const SYNC = (at: string) => `${at} fdatasync(20</data/db/000003.log>)`
const IN = (port: number, result = '= 80') =>
  `1 read(30<TCP:[127.0.0.1:7420->127.0.0.1:${port}]>, ""..., 65536) ${result}`
const OUT = (port: number) => `1 write(30<TCP:[127.0.0.1:7420->127.0.0.1:${port}]>, ""..., 40) = 40`

t.test('accepts a reply that follows a sync that began after its request', async (t) => {
  const verdict = checkTrace([IN(1), `${SYNC('2')} = 0`, OUT(1)], OPTIONS)
  t.same(verdict, { replies: 1, syncs: 1, violations: [] })
})

t.test('a sync that strace splits over two lines lasts from the first to the second', async (t) => {
  const begins = `${SYNC('2').slice(0, -1)} <unfinished ...>`
  const ends = '2 <... fdatasync resumed>) = 0'
  t.same(checkTrace([IN(1), begins, ends, OUT(1)], OPTIONS).violations, [])
  t.equal(checkTrace([begins, IN(1), ends, OUT(1)], OPTIONS).violations.length, 1, 'it began before the request')
  t.equal(checkTrace([IN(1), begins, OUT(1), ends], OPTIONS).violations.length, 1, 'it ended after the reply')
})

const BAD_TRACES: Record<string, string[]> = {
  'no sync at all': [IN(1), OUT(1)],
  'a sync before the request': [`${SYNC('2')} = 0`, IN(1), OUT(1)],
  'a sync that failed': [IN(1), `${SYNC('2')} = -1 EIO (Input/output error)`, OUT(1)],
  'a sync of another file': [IN(1), '2 fdatasync(20</tmp/other>) = 0', OUT(1)],
  'a sync that only covers an earlier request': [IN(1), `${SYNC('2')} = 0`, IN(2), OUT(1), OUT(2)],
}
for (const [defect, lines] of Object.entries(BAD_TRACES)) {
  t.test(`detects a reply with ${defect}`, async (t) => {
    t.equal(checkTrace(lines, OPTIONS).violations.length, 1)
  })
}

t.test('ignores handshakes, empty reads and unsolicited server messages', async (t) => {
  const withHandshake = { ...OPTIONS, handshakes: 1 }
  const again = '= -1 EAGAIN (Resource temporarily unavailable)'
  t.same(checkTrace([IN(1), OUT(1), IN(1, again), OUT(1), IN(1, '= 0')], withHandshake), {
    replies: 0,
    syncs: 0,
    violations: [],
  })
})
