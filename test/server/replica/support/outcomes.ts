/** Writes outcome records with every optional part, and checks that a member has them. */
import { type ClientCommand, fencingToken, GRANTED, HELD, OP } from '@leasehold/protocol'
import type { Test } from 'tap'
import type { MemoryMember } from '../../../support/memory-member.js'
import { tokenOf } from '../../../support/replies.js'
import { acquire, history, release } from './commands.js'

const HOUR_MS = 3_600_000
const ATTEMPTS = { record: 'job', attempts: 2, atLeastMs: HOUR_MS, expectEveryMs: HOUR_MS, retryDelayMs: 2_000 }

export const failing = (name: string, token: number): ClientCommand =>
  ({ ...release(name, token), runs: 1, failures: 1, error: 'TypeError', message: 'é' }) as ClientCommand

export const hang = (name: string, token: number): ClientCommand => ({
  op: OP.hang,
  principal: 'h',
  name,
  slot: 0,
  token: fencingToken(token),
  ttlMs: HOUR_MS,
})

const rowsOf = ({ machine }: MemoryMember) => {
  const table = machine.tables.find(({ name }) => name === 'outcomes')!
  return new Map([...table.rows()].map(([key, row]) => [key, table.encode(row)]))
}

async function outcomesOf(member: MemoryMember) {
  await member.cluster.until(member.replica.readBarrier())
  const events = await member.cluster.until(history(member))
  const runs = member.machine.runs('job')
  return { rows: rowsOf(member), runs, outcomes: events.flatMap(({ outcome }) => outcome?.error ?? []) }
}

export async function writeOutcomes(member: MemoryMember) {
  const window = tokenOf(await member.call(acquire('job', 'a', ATTEMPTS)))
  await member.call(failing('job', window))
  await member.call(
    hang('group', tokenOf(await member.call(acquire('group', 'a', { record: 'partition', ttlMs: 100 })))),
  )
  await member.call(acquire('daemon', 'a', { record: 'job', daemon: true, ttlMs: HOUR_MS }))
  await member.call(acquire('deleted', 'a', { ...ATTEMPTS, ttlMs: HOUR_MS }))
  await member.call({ op: OP.jobDelete, principal: 'h', name: 'deleted' })
  await member.cluster.advance(3_000)
  return { window, ...(await outcomesOf(member)) }
}

/** Uses up the window's last attempt. */
export async function assertOutcomes(
  t: Test,
  member: MemoryMember,
  { window, rows, runs }: Awaited<ReturnType<typeof writeOutcomes>>,
): Promise<void> {
  t.equal(rows.size, 4)
  t.strictSame(await outcomesOf(member), { rows, runs, outcomes: ['TypeError', 'hang'] })
  const retry = acquire('job', 'b', { ...ATTEMPTS, window })
  const { token, recorded } = GRANTED.decode((await member.call(retry)).fields)
  t.has(recorded, { window, attempt: 2, failures: 1 })
  await member.call(failing('job', token))
  t.has(HELD.decode((await member.call(retry)).fields).job, { state: 'failed', holder: 'b', message: 'é' })
  const failed = { result: 'failed', error: 'TypeError' }
  t.match(member.machine.runs('job'), [
    { ...failed, token, holder: 'b', attempt: 2 },
    { ...failed, token: window, holder: 'a', attempt: 1 },
  ])
}
