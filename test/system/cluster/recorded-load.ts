/** A light client workload that records every request and its outcome for the history checkers. */

import { setTimeout as sleep } from 'node:timers/promises'
import { type Client, type Lease, LeaseHeldError, LeaseLostError } from '@leasehold/client'
import { seededDraw } from '../../support/random.js'
import { waitFor } from '../../support/until.js'
import { type ChaosRead, PREFIX } from '../chaos/history.js'
import { ttlMsOf } from '../chaos/load.js'
import type { Outcome } from '../kill/history.js'
import { Recorder, type RequestSpec } from '../kill/recorder.js'

const INTERVAL_MS = 15
/** Lease names that all clients contend for. */
const NAMES = [`${PREFIX.lease}all/long-0`, `${PREFIX.lease}all/long-1`, `${PREFIX.register}0`]

export class RecordedLoad {
  readonly recorder = new Recorder()
  readonly reads: ChaosRead[] = []
  /** Unexpected errors that callers saw. */
  readonly errors: string[] = []
  #stopped = false
  readonly #done: Promise<unknown>

  constructor(clients: readonly Client[]) {
    this.#done = Promise.all(clients.map((client, n) => this.#runClient(client, n + 1)))
  }

  /** Resolves once `count` more writes have been acknowledged. */
  async progress(count: number): Promise<void> {
    const wanted = this.recorder.acknowledged + count
    await waitFor(`${count} more writes are acknowledged`, () => this.recorder.acknowledged >= wanted)
  }

  async stop(): Promise<void> {
    this.#stopped = true
    await this.#done
  }

  async #runClient(client: Client, number: number): Promise<void> {
    const random = seededDraw(number)
    for (let turn = 1; !this.#stopped; turn++) {
      await sleep(INTERVAL_MS * (0.5 + random()))
      const own = random() < 0.3
      const name = own ? `${PREFIX.lease}own-${number}/long-${turn}` : NAMES[Math.floor(random() * NAMES.length)]!
      const holder = `client-${number}/${turn}`
      const lease = await this.#acquire(client, name, holder)
      if (lease === null) continue
      if (random() < 0.5) await this.#read(client, name)
      const { token } = lease
      // Leases checked as registers are only acquired and released, never renewed.
      if (!name.startsWith(PREFIX.register) && random() < 0.5) {
        await this.#record({ op: 'renew', name, holder, token }, async () => {
          await lease.renew()
          return { kind: 'granted', token, remainingMs: lease.remainingMs() }
        })
      }
      await this.#record({ op: 'release', name, holder, token }, async () => {
        const own = await lease.release()
        return own ? { kind: 'ended' } : { kind: 'lost', token, reason: lease.lost ?? '' }
      })
    }
  }

  async #acquire(client: Client, name: string, holder: string): Promise<Lease | null> {
    let lease: Lease | null = null
    await this.#record({ op: 'acquire', name, holder }, async () => {
      lease = await client.acquire(name, { ttl: ttlMsOf(name), holder })
      return { kind: 'granted', token: lease.token, remainingMs: lease.remainingMs() }
    })
    return lease
  }

  /** Records one request. If no response arrives, its outcome stays unknown. */
  async #record(request: RequestSpec, work: () => Promise<Outcome>): Promise<void> {
    const one = this.recorder.recordSend(request)
    try {
      const outcome = await work()
      if (outcome.kind !== 'lost') this.recorder.acknowledged++
      one.outcome = outcome
    } catch (error) {
      if (error instanceof LeaseHeldError) one.outcome = { kind: 'rejected', code: error.code }
      else if (error instanceof LeaseLostError) one.outcome = { kind: 'lost', token: error.token, reason: error.reason }
      else this.errors.push(`${request.op} ${request.name}: ${error}`)
    }
    if (one.outcome !== null) one.answeredMs = this.recorder.now()
  }

  async #read(client: Client, name: string): Promise<void> {
    const sentMs = this.recorder.now()
    const found = await client.get(name)
    const answeredMs = this.recorder.now()
    this.reads.push({ name, token: found?.token ?? null, holder: found?.holder ?? null, sentMs, answeredMs })
  }
}
