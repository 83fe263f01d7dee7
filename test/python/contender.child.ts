/**
 * A Node process that contends for leases and prints a `Report` per line. contender.py is its twin. After a line on
 * standard input it suspends itself while it next holds `queue`. It exits when standard input ends.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { createClient, type Lease, LeaseholdError } from '@leasehold/client'
import { LEASES, type LeaseTerms, nowMs, type Report, TTL_MS } from './contention-history.js'

const PAUSE_MS = 20
const { holder, endpoints } = JSON.parse(process.argv[2]!) as { holder: string; endpoints: string[] }
const client = createClient({ endpoints, holder })
let suspend = false
process.stdin.on('data', () => {
  suspend = true
})

/** Writes to a pipe are synchronous on Linux, so the report is out before the process stops. */
const print = (report: Report) => process.stdout.write(`${JSON.stringify(report)}\n`)
const fieldsOf = ({ name, token, slot }: Lease) => ({ key: name, token, slot })

function outcomeOf(error: unknown): Report['outcome'] {
  if (!(error instanceof LeaseholdError) || error.code === 'INVALID_ARGUMENT') throw error
  return error.code === 'LEASE_HELD' ? 'held' : 'unknown'
}

async function call(f: 'renew' | 'release', lease: Lease): Promise<void> {
  const fromMs = nowMs()
  const outcome = await lease[f]().then((result) => (result === false ? 'unknown' : 'ok'), outcomeOf)
  print({ f, ...fieldsOf(lease), fromMs, toMs: nowMs(), outcome })
  check(lease)
}

function check(lease: Lease): boolean {
  const fromMs = nowMs()
  const leftMs = lease.remainingMs()
  if (leftMs > 0) print({ f: 'valid', ...fieldsOf(lease), fromMs, toMs: fromMs + leftMs, outcome: 'ok' })
  return leftMs > 0
}

async function contend({ key, waitMs, slots }: LeaseTerms): Promise<void> {
  const fromMs = nowMs()
  const lease = await client.acquire(key, { ttl: TTL_MS, wait: waitMs, slots }).catch(outcomeOf)
  if (typeof lease === 'string') return void print({ f: 'acquire', key, fromMs, toMs: nowMs(), outcome: lease })
  print({ f: 'acquire', ...fieldsOf(lease), fromMs, toMs: nowMs(), outcome: 'ok' })
  if (check(lease) && suspend && key === 'queue') {
    suspend = false
    print({ f: 'suspend', ...fieldsOf(lease), fromMs, toMs: nowMs(), outcome: 'ok' })
    process.kill(process.pid, 'SIGSTOP')
    check(lease)
  }
  await sleep(PAUSE_MS)
  if (check(lease)) await call('renew', lease)
  await call('release', lease)
}

await Promise.all(
  LEASES.map(async (terms) => {
    for (let round = 0; !process.stdin.readableEnded; round++) {
      await contend(terms)
      await sleep(PAUSE_MS * (1 + (round % 4)))
    }
  }),
)
await client.close()
