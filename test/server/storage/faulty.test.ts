/**
 * Seeded workloads on a disk that crashes, fails, fills up and loses unsynced writes. Acknowledged writes must survive,
 * and the batch in flight must be atomic.
 */
import { type DiskStep, diskError, MemoryDisk } from '@leasehold/server/storage'
import t from '#tap'
import { scaled } from '../../support/effort.js'
import { seededDraw } from '../../support/random.js'
import { bootstrapped } from './support/fixtures.js'
import { checkRecovery, Member } from './support/member.js'

const SEEDS = scaled(15)
const ROUNDS = 12

type Fault = 'crash' | 'EIO' | 'ENOSPC'

/** A disk that injects a fault at a random step after `arm`. */
class FaultyDisk {
  readonly disk = new MemoryDisk()
  readonly injected: Record<Fault, number> = { crash: 0, EIO: 0, ENOSPC: 0 }
  readonly #random: () => number
  #stepsUntilFault = 0
  #fault: Fault = 'crash'

  constructor(random: () => number) {
    this.#random = random
    this.disk.before = (step) => this.#before(step)
  }

  arm(): void {
    this.#stepsUntilFault = 1 + Math.floor(this.#random() * 30)
    this.#fault = (['crash', 'crash', 'EIO', 'ENOSPC'] as const)[Math.floor(this.#random() * 4)]!
  }

  disarm(): void {
    this.#stepsUntilFault = 0
  }

  #before(_: DiskStep): void | Promise<void> {
    if (this.#stepsUntilFault === 0) return
    this.#stepsUntilFault -= 1
    if (this.#stepsUntilFault > 0) return
    this.injected[this.#fault] += 1
    if (this.#fault !== 'crash') throw diskError(this.#fault)
    // The step hangs until the crash in the next event-loop iteration.
    setImmediate(() => this.crash())
    return new Promise(() => {})
  }

  crash(): void {
    this.disk.crash({ applied: () => this.#random() < 0.5, kept: () => this.#random() < 0.5 })
  }
}

/** Runs random operations until a disk fault rejects a flush. */
async function runWorkload(member: Member, random: () => number): Promise<void> {
  const pick = (below: number): number => Math.floor(random() * below)
  for (;;) {
    const what = pick(9)
    if (what <= 2) await member.work(1 + pick(3), 1 + pick(3))
    else if (what === 3) member.append(1 + pick(2), 1)
    else if (what === 4) member.vote()
    else if (what === 5) member.replace(1 + pick(2))
    else if (what === 6) member.checkpoint()
    else if (what === 7) (pick(2) === 0 ? member.trimLog : member.trimHistory).call(member)
    else await member.flush()
  }
}

t.test('under any disk fault, acknowledged writes survive and the batch in flight is atomic', async (t) => {
  const injected = { crash: 0, EIO: 0, ENOSPC: 0 }
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    const random = seededDraw(seed)
    const faulty = new FaultyDisk(random)
    await bootstrapped(faulty.disk)
    const member = new Member(faulty.disk)
    await member.open()
    for (let round = 1; round <= ROUNDS; round += 1) {
      faulty.arm()
      await t.rejects(runWorkload(member, random))
      faulty.disarm()
      faulty.crash()
      await member.store.close()
      const candidates = member.inFlight === null ? [member.durable] : [member.durable, member.inFlight]
      const found = await findRecovered(faulty.disk, candidates)
      if (typeof found === 'string') throw new Error(`seed ${seed}, round ${round}: ${found}`)
      member.durable = found
      member.inFlight = null
      const wrong = await member.restart()
      if (wrong !== null) throw new Error(`seed ${seed}, round ${round}: ${wrong}`)
    }
    await member.store.close()
    for (const fault of ['crash', 'EIO', 'ENOSPC'] as const) injected[fault] += faulty.injected[fault]
  }
  t.comment(JSON.stringify(injected))
  for (const count of Object.values(injected)) t.ok(count > SEEDS, 'each kind of fault was injected')
})

/** Returns the candidate state that the disk holds, or a description of the mismatches. */
async function findRecovered<Candidate extends Member['durable']>(disk: MemoryDisk, candidates: readonly Candidate[]) {
  const wrong: (string | null)[] = []
  for (const candidate of candidates) {
    const found = await checkRecovery(() => disk.copy({ unsynced: 'kept' }), [candidate])
    if (found === null) return candidate
    wrong.push(found)
  }
  return wrong.join('; ')
}
