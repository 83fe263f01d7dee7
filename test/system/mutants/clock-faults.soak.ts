/** The clock fault scenarios catch a set of mutants. */
import { type ClusterMs, GRANTED, LIMITS, OK, OP } from '@leasehold/protocol'
import type { ReplicatedLog } from '@leasehold/server/log'
import type { Recipient, Replica } from '@leasehold/server/replica'
import t from '#tap'
import { type ClockMutant, runScenario } from '../simulation/clock/clock-faults.js'

/** A mutant survives if this many seeds do not catch it. */
const MUTANT_SEEDS = 400

/** Returns the first seed that catches the mutant, or 0 if it survives. */
async function firstCatchingSeed(mutant: ClockMutant): Promise<number> {
  for (let seed = 1; seed <= MUTANT_SEEDS; seed++) {
    const { violation } = await runScenario(seed, mutant)
    if (violation !== null) return seed
  }
  return 0
}

/** Mutant: timestamps each batch with the time it was opened, which is when the previous batch was sealed. */
function timestampAtOpen(log: ReplicatedLog): ReplicatedLog {
  let sealedMs: ClusterMs | null = null
  const append: ReplicatedLog['append'] = (drafts) => {
    const openedMs = sealedMs ?? drafts[0]!.timeMs
    sealedMs = drafts[0]!.timeMs
    return log.append(drafts.map((draft) => ({ ...draft, timeMs: openedMs })))
  }
  return new Proxy(log, {
    get(target, key) {
      if (key === 'append') return append
      const value = Reflect.get(target, key, target)
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

/** Mutant: a replayed acquire returns the remaining time of the original reply. */
function replaysFirstRemaining(replica: Replica): Replica {
  const first = new Map<number, number>()
  const remember = (to: Recipient): Recipient => ({
    flush: () => to.flush(),
    reply(id, attempt, code, fields) {
      if (code !== OK || fields.length !== 6) return to.reply(id, attempt, code, fields)
      const granted = GRANTED.decode(fields)
      const kept = first.get(granted.token)
      if (kept === undefined) first.set(granted.token, granted.remainingMs)
      const replayed = kept !== undefined && granted.replayed
      to.reply(id, attempt, code, replayed ? GRANTED.encode({ ...granted, remainingMs: kept }) : fields)
    },
  })
  const recipients = new Map<Recipient, Recipient>()
  const tampered = (to: Recipient) => {
    let other = recipients.get(to)
    if (other === undefined) {
      other = remember(to)
      recipients.set(to, other)
    }
    return other
  }
  return new Proxy(replica, {
    get(target, key) {
      if (key === 'submit') {
        const submit: Replica['submit'] = (command, to, id, attempt, deadlineMs) =>
          target.submit(command, command.op === OP.acquire ? tampered(to) : to, id, attempt, deadlineMs)
        return submit
      }
      const value = Reflect.get(target, key, target)
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

const MUTANTS: Readonly<Record<string, ClockMutant>> = {
  'validity counted from the arrival of the reply': {
    renewed: (holder, _, granted) => [{ monotonicMs: holder.monotonicMs(), steadyMs: holder.wallMs() }, granted],
  },
  'drift ignored': {
    renewed: (_, mark, granted) => [
      mark,
      { ...granted, remainingMs: Math.ceil((granted.remainingMs + 2) / (1 - LIMITS.driftMin)) },
    ],
  },
  'a batch timestamped when it opens': { tampering: { log: (log) => timestampAtOpen(log) } },
  'a replay that returns the original remaining time': { tampering: { replica: replaysFirstRemaining } },
}

t.test('the scenarios catch every mutant', async (t) => {
  for (const [name, mutant] of Object.entries(MUTANTS)) {
    const seed = await firstCatchingSeed(mutant)
    t.ok(seed > 0, `${name}: caught by seed ${seed}`)
  }
})
