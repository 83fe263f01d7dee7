/**
 * An hour of locks under one principal, on the bare state machine: no table grows once the tombstones have reached their
 * limit. TEST_RATE sets the locks a second (default 500). test/client/steady-load.soak.ts adds a member and clients.
 */
import { type Command, GRANTED, OK, OP } from '@leasehold/protocol'
import t from '#tap'
import { acquire, cancelWait, Driver, release, renew, request, timeEntry } from './driver.js'

const RATE = Number(process.env.TEST_RATE ?? 500)
const STEP_MS = 100
const STEPS = 36_000
const LOCKS_PER_STEP = (RATE * STEP_MS) / 1_000

t.setTimeout(3_600_000)
const d = new Driver()
let nowMs = 10_000
let names = 0
let rejected = 0

const lock = (scope: string, key: number, lowest: number, more = {}): Command =>
  acquire(`order/${names++}`, 'p', { request: request(key, nowMs, lowest, scope), ...more })

function apply(commands: readonly Command[]): (readonly unknown[])[] {
  let result = d.at(nowMs, ...commands)
  const { replies } = result
  while (result.moreDue) result = d.at(nowMs, timeEntry)
  rejected += replies.filter(({ code }) => code !== OK).length
  return replies.map(({ fields }) => fields)
}

/** Half of the locks come from HTTP sequences, and half from one session. Each is renewed once, and released. */
function shortLocks(step: number): void {
  const first = names
  const lowest = step * LOCKS_PER_STEP
  const locks = Array.from({ length: LOCKS_PER_STEP }, (_, at) =>
    at % 2 === 0 ? lock(`h:${at}`, step, step) : lock('s:busy', lowest + at, lowest),
  )
  const tokens = apply(locks).map((fields) => GRANTED.decode(fields).token)
  apply(tokens.flatMap((token, at) => [renew(`order/${first + at}`, token), release(`order/${first + at}`, token)]))
}

/** A new session leaves its leases to expire, and an HTTP client cancels an acquire that never arrived. */
function shortLivedClients(step: number): void {
  const scope = `s:${String(step).padStart(5, '0')}`
  apply([
    ...[1, 2, 3].map((key) => lock(scope, key, 1)),
    { op: OP.acknowledge, principal: 'p', scope, lowest: 4 },
    cancelWait('p', 'p:p', scope),
  ])
}

/** The highest number of rows of each table, in each third of the hour. */
const peaks = [0, 1, 2].map(() => new Map<string, number>())
for (let step = 1; step <= STEPS; step++, nowMs += STEP_MS) {
  shortLocks(step)
  shortLivedClients(step)
  if (step % 10 === 0) for (const table of d.machine.tables) table.takeChanges()
  if (step % 600 !== 0) continue
  const peak = peaks[Math.floor(((step - 1) * 3) / STEPS)]!
  for (const table of d.machine.tables)
    peak.set(table.name, Math.max(peak.get(table.name) ?? 0, [...table.rows()].length))
}

t.equal(rejected, 0, `${names} locks were granted; the state has ${d.machine.stateBytes} bytes`)
for (const [table, rows] of peaks[2]!)
  if (rows > 0) t.ok(rows <= peaks[1]!.get(table)!, `${table}: ${peaks.map((peak) => peak.get(table)).join(', ')} rows`)
