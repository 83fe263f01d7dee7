/**
 * The lease table and its indexes: expiry timers, sorted names and live fencing tokens. This class only keeps them
 * consistent; the rules for granting and ending leases are in succession.ts and the command handlers.
 */

import { Interner } from '../collections/interner.js'
import { TimerWheel } from '../collections/timer-wheel.js'
import type { MachineLimits } from '../limits.js'
import { Table } from '../tables/table.js'
import { blankLease, LEASE_STATE, type Lease, leaseCodec } from './lease.js'
import { LiveTokens } from './live-tokens.js'
import { OrderedNames } from './ordered-names.js'
import { Renewals } from './renewals.js'

/** The requested properties of a new grant or offer. */
interface Grant {
  readonly holder: string
  readonly principal: string
  readonly meta: string | null
  readonly ttlMs: number
  readonly lockDelayMs: number
}

export class Leases {
  readonly table = new Table(leaseCodec)
  readonly renewals: Renewals
  readonly #timers = new TimerWheel<Lease>((lease) => lease.token)
  readonly #names = new OrderedNames()
  readonly #tokens = new LiveTokens()
  readonly #principals = new Interner()
  readonly #holders = new Interner()
  readonly #metas = new Interner()
  #delayedCount = 0

  constructor(limits: MachineLimits) {
    this.renewals = new Renewals(limits)
  }

  /** The number of held and offered leases. */
  get liveCount(): number {
    return this.table.size - this.#delayedCount
  }

  get(name: string): Lease | undefined {
    return this.table.get(name)
  }

  /** Finds the grant, offer or lock-delay with this fencing token. */
  byToken(token: number): Lease | undefined {
    return this.#tokens.find(token)
  }

  /** The name must be free. */
  add(name: string, state: number, token: number, endMs: number, grant: Grant): Lease {
    const lease = blankLease(name)
    lease.state = state
    lease.token = token
    lease.endMs = endMs
    this.#fill(lease, grant)
    this.table.insert(name, lease)
    this.#names.add(name)
    this.#tokens.add(lease)
    this.#timers.add(lease)
    return lease
  }

  /** Reuses the row of an ended grant or lock-delay for its successor. */
  replace(lease: Lease, state: number, token: number, endMs: number, grant: Grant): void {
    if (lease.state === LEASE_STATE.delayed) this.#delayedCount--
    lease.state = state
    lease.token = token
    lease.renewals = 0
    this.renewals.discard(lease)
    const bytesBefore = this.table.bytesOf(lease)
    this.#fill(lease, grant)
    this.table.resized(lease, bytesBefore)
    this.#tokens.noteEnded()
    this.#tokens.add(lease)
    this.#reschedule(lease, endMs)
  }

  /** Turns an offer into a grant. `endMs` must not be earlier than the current expiry. */
  claim(lease: Lease, endMs: number): void {
    lease.state = LEASE_STATE.held
    lease.endMs = endMs
    this.table.touch(lease)
  }

  /** Extends a grant. `endMs` must not be earlier than the current expiry. */
  renew(lease: Lease, endMs: number): void {
    lease.endMs = endMs
    lease.renewals++
    this.renewals.record(lease)
  }

  /** Turns an ended grant into a lock-delay that lasts until `endMs`. */
  delay(lease: Lease, endMs: number): void {
    lease.state = LEASE_STATE.delayed
    this.#delayedCount++
    this.renewals.discard(lease)
    this.#reschedule(lease, endMs)
  }

  /** Frees the name. */
  remove(lease: Lease): void {
    if (lease.state === LEASE_STATE.delayed) this.#delayedCount--
    lease.state = LEASE_STATE.gone
    this.renewals.discard(lease)
    this.table.remove(lease.name, lease)
    this.#names.delete(lease.name)
    this.#timers.remove(lease)
    this.#tokens.noteEnded()
  }

  /** Returns the first expired row in (end, token) order, without removing it. */
  due(watermarkMs: number): Lease | null {
    return this.#timers.peek(watermarkMs)
  }

  /** Yields rows in name order, beginning at `start`. The table must not change during iteration. */
  *from(start: string): Generator<Lease, void> {
    for (const name of this.#names.from(start)) yield this.table.get(name)!
  }

  /** Call once, after all rows are loaded. */
  buildIndexes(watermarkMs: number): void {
    this.#timers.peek(watermarkMs) // Advance the wheel first, so that each row is scheduled only once.
    this.#tokens.build([...this.table.values()].sort((a, b) => a.token - b.token))
    this.renewals.applyStored((token) => this.#tokens.find(token))
    for (const lease of this.table.values()) {
      this.#fill(lease, lease)
      if (lease.state === LEASE_STATE.delayed) this.#delayedCount++
      this.#timers.add(lease)
      this.#names.add(lease.name)
    }
  }

  #fill(lease: Lease, grant: Grant): void {
    lease.principal = this.#principals.intern(grant.principal)
    lease.holder = grant.holder === grant.principal ? lease.principal : this.#holders.intern(grant.holder)
    lease.meta = grant.meta === null ? null : this.#metas.intern(grant.meta)
    lease.ttlMs = grant.ttlMs
    lease.lockDelayMs = grant.lockDelayMs
  }

  #reschedule(lease: Lease, endMs: number): void {
    lease.endMs = endMs
    this.#timers.reschedule(lease)
    this.table.touch(lease)
  }
}
