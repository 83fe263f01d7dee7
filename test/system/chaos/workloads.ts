/**
 * The lease workloads of the load generator's stand-in clients. Leases that can expire are checked against the lease
 * model, and leases that outlast the run against the register model. All are also compared with the event history.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { ERRORS, OK, OP, OPERATIONS } from '@leasehold/protocol'
import { liveTokens } from '../../support/replies.js'
import type { Recorder } from '../kill/recorder.js'
import { LeaseWorker, StoppedError, type WorkerClient } from '../kill/workload.js'
import { type ChaosRead, CONTENDER_WAIT_MS } from './history.js'

/** Mean delay between a worker's requests. It keeps histories small enough for the checkers. */
const REQUEST_INTERVAL_MS = 12
/** Leases move to new names this often, because each unknown outcome makes the search for its name more expensive. */
const NAME_LIFETIME_MS = 10_000
/** The values of `slots` that contenders choose from: a semaphore, a read-write lock, and callers that disagree. */
const SLOT_MIXES = [[2], [1, 100, 100, 100], [2, 3, 3, 4]]
/** Short enough that even a brief scenario uses every mix. */
const MIX_LIFETIME_MS = 1_000

const currentName = (prefix: string): string => `${prefix}/${Math.floor(performance.now() / NAME_LIFETIME_MS)}`

export interface ChaosWorkerOptions {
  readonly client: WorkerClient
  readonly recorder: Recorder
  readonly reads: ChaosRead[]
  readonly random: () => number
  readonly holder: string
  readonly ttlMs: number
}

const NOT_EXECUTED = new Set<number>([ERRORS.OVERLOADED.wire, ERRORS.SHUTTING_DOWN.wire, ERRORS.NO_QUORUM.wire])

export class ChaosWorker extends LeaseWorker {
  readonly #options: ChaosWorkerOptions

  constructor(options: ChaosWorkerOptions) {
    super(options)
    this.#options = options
  }

  delay(): Promise<void> {
    return sleep(REQUEST_INTERVAL_MS * (0.5 + this.random()))
  }

  pick<T>(items: readonly T[]): T {
    return items[Math.floor(this.random() * items.length)]!
  }

  /** Reads a lease. A read without a reply is not recorded. */
  async read(name: string): Promise<void> {
    const { client, recorder, reads } = this.#options
    const session = await client.session()
    const sentMs = recorder.now()
    try {
      const { code, fields } = await session.send(OP.get, [name]).last
      if (NOT_EXECUTED.has(code)) return await client.backOff()
      if (code !== OK && code !== ERRORS.LEASE_NOT_FOUND.wire) throw new Error(`get ${name}: ${code}`)
      const view = code === OK ? OPERATIONS.get.reply.decode(fields).lease : null
      const answeredMs = recorder.now()
      const [token = null, ...others] = liveTokens(view)
      reads.push({ name, token, others, holder: view?.holder ?? null, sentMs, answeredMs })
    } catch (error) {
      if (error instanceof StoppedError || session.open) throw error
    }
  }
}

/** Repeatedly acquires, renews and releases a lease, with occasional reads. Other workers may use the same name. */
export async function runLeaseWorker(worker: ChaosWorker, prefix: string): Promise<never> {
  for (;;) {
    await worker.delay()
    const name = currentName(prefix)
    if (worker.random() < 0.2) await worker.read(name)
    const grant = await worker.acquire(name)
    if (grant?.kind !== 'granted') continue
    let held = true
    for (let renewals = Math.floor(worker.random() * 4); renewals > 0 && held; renewals--) {
      await worker.delay()
      if (worker.random() < 0.3) await worker.read(name)
      held = (await worker.renew(name, grant.token))?.kind === 'granted'
    }
    // Let some leases expire.
    if (held && worker.random() < 0.9) await worker.release(name, grant.token)
  }
}

/** Uses a lease whose TTL outlasts the run as a register: only acquires and releases can change it. */
export async function runRegisterWorker(createWorker: (turn: number) => ChaosWorker, name: string): Promise<never> {
  for (let turn = 0; ; turn++) {
    const worker = createWorker(turn)
    await worker.delay()
    if (worker.random() < 0.5) await worker.read(name)
    const grant = await worker.acquire(name)
    if (grant?.kind !== 'granted') continue
    await worker.delay()
    if (worker.random() < 0.5) await worker.read(name)
    await worker.release(name, grant.token)
  }
}

/** Repeatedly waits for a contended lease, claims it, and then releases it or transfers it to a contender. */
export async function runContender(worker: ChaosWorker, prefix: string, contenders: readonly string[]): Promise<never> {
  for (;;) {
    await worker.delay()
    await contend(worker, currentName(prefix), 1, contenders)
  }
}

/** Like `runContender`, with mixed `slots`. All workers move to the next mix, and its name, at the same time. */
export async function runSlotContender(
  worker: ChaosWorker,
  prefix: string,
  contenders: readonly string[],
): Promise<never> {
  for (;;) {
    await worker.delay()
    const mix = Math.floor(performance.now() / MIX_LIFETIME_MS) % SLOT_MIXES.length
    const name = currentName(`${prefix}/${mix}`)
    if (worker.random() < 0.2) await worker.read(name)
    await contend(worker, name, worker.pick(SLOT_MIXES[mix]!), contenders)
  }
}

async function contend(worker: ChaosWorker, name: string, slots: number, contenders: readonly string[]): Promise<void> {
  const first = await worker.acquire(name, CONTENDER_WAIT_MS, slots)
  if (first?.kind !== 'granted' && first?.kind !== 'offered') return
  const { token } = first
  if (first.kind === 'offered' && (await worker.renew(name, token))?.kind !== 'granted') return
  await worker.delay()
  const transfer = worker.random() < 0.3 ? await worker.transfer(name, token, worker.pick(contenders)) : null
  if (transfer?.kind !== 'ended') await worker.release(name, token)
}
