/** A slow spell of the etcd model, and a holder that renews through it. */
import { FAILURE, OK } from '@leasehold/protocol'
import { tokenOf } from '../../../../support/replies.js'
import { acquire, renew } from '../../../replica/support/commands.js'
import { type EngineCluster, KEYS } from './cluster.js'
import type { Member } from './member.js'

/** What is slow: every request and watch, only writes, or every request by a random share of the latency. */
export const SLOWNESS = ['all', 'writes', 'jitter'] as const
export type Slowness = (typeof SLOWNESS)[number]

export const termOf = (cluster: EngineCluster): number => cluster.read(KEYS.leader)!.term

/** Sets the round-trip time of the running members. Call it again after one has started. */
export function slowDown(cluster: EngineCluster, latencyMs: number, what: Slowness = 'all'): void {
  const oneWayMs = what === 'writes' ? 1 : Math.max(1, latencyMs / 2)
  cluster.etcd.faults.latencyMs = [what === 'jitter' ? oneWayMs / 4 : oneWayMs, oneWayMs]
  if (what !== 'writes') return
  for (const client of cluster.etcd.clients)
    client.intercept = ({ success }) =>
      success.every(({ kind }) => kind === 'get')
        ? 'normal'
        : new Promise<void>((resolve) => cluster.time.after(latencyMs, resolve))
}

/** Holds a lease with a TTL of 30 s. */
export class Holder {
  /** The reasons why renewals failed. */
  readonly failures: unknown[] = []
  slowestMs = 0
  pending = 0
  readonly #member: Member
  readonly #token: number

  private constructor(member: Member, token: number) {
    this.#member = member
    this.#token = token
  }

  static async at(member: Member): Promise<Holder> {
    return new Holder(member, tokenOf(await member.call(acquire(member.name, 'h', { ttlMs: 30_000 }))))
  }

  renew(): void {
    const { name, cluster } = this.#member
    const sentMs = cluster.time.nowMs
    this.pending++
    void this.#member.submit(renew(name, this.#token)).last.then(({ code, fields }) => {
      this.pending--
      this.slowestMs = Math.max(this.slowestMs, cluster.time.nowMs - sentMs)
      if (code !== OK) this.failures.push(FAILURE.decode(fields).detail)
    })
  }
}

export const LATENCY_MS = 2_000

/** The virtual time until the condition holds. */
export async function timeUntil(cluster: EngineCluster, holds: () => boolean): Promise<number> {
  const startMs = cluster.time.nowMs
  while (!holds() && cluster.time.nowMs - startMs < 60_000) await cluster.advance(20)
  return cluster.time.nowMs - startMs
}

/** Starts a spell, and waits until the members have measured it. */
export async function inSpell(cluster: EngineCluster): Promise<void> {
  slowDown(cluster, LATENCY_MS)
  await cluster.advance(2 * LATENCY_MS)
}

export const isReplaced = (cluster: EngineCluster, old: Member) => (): boolean =>
  cluster.leaders.some((member) => member !== old)
