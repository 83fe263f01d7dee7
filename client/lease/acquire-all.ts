/**
 * Acquires several leases, one at a time in the order of their names. Every caller uses that order, so no cycle of
 * waits can form among them.
 *
 * Invariant: the caller gets every lease or none. While it waits for one, the earlier ones are renewed on a timer. That
 * cannot hide stuck work, because no work has started.
 */

import { checkName, checkSlots, describe } from '@leasehold/protocol/core'
import { abortedError, checked, closedError, invalidArgument, LeaseLostError } from '../errors.js'
import { sleep, throwIfStopped } from '../time/sleep.js'
import type { AcquireOptions } from '../types.js'
import { onAbort } from '../util/abort.js'
import { checkOptionNames, type KnownOptions } from '../util/unknown-options.js'
import { type AcquireArgs, type AcquireDeps, acquire, checkAcquire } from './acquire.js'
import { Lease } from './lease.js'
import { LeaseGroup } from './lease-group.js'
import { untilGranted } from './unlimited-wait.js'

/** Each name costs one round trip. */
const NAMES_MAX = 100
/** A renewal is due at half of the TTL or earlier, so at least 3/8 of it is left for the reply. */
const CHECKS_PER_TTL = 8

/** A name for `acquireAll()`, with a `slots` of its own instead of the option's. */
export interface NameWithSlots {
  /** The name of the lease. */
  readonly name: string
  /** The `slots` option for this lease only. */
  readonly slots: number
}

const ENTRY_OPTIONS: KnownOptions<NameWithSlots> = { name: true, slots: true }

/** Throws what `acquire` throws. If a lease is lost before the last one is granted, starts over while the wait lasts. */
export async function acquireAll(
  deps: AcquireDeps,
  names: readonly (string | NameWithSlots)[],
  options: AcquireOptions,
): Promise<LeaseGroup> {
  // Each acquire substitutes its own name.
  const args = checkAcquire(deps, 'placeholder', options, 'acquireAll')
  const requested = checkNames(names, args.slots)
  // Of a repeated name, the entry with the smallest `slots` is kept.
  const ordered = requested
    .toSorted((a, b) => (a.name === b.name ? a.slots - b.slots : a.name < b.name ? -1 : 1))
    .filter(({ name }, at, sorted) => name !== sorted[at - 1]?.name)
  const waitEndMs = deps.clocks.monotonicMs() + args.waitMs
  const { signal } = args.callOptions
  const attempt = async () => {
    throwIfStopped(deps, signal)
    const leases = await acquireInOrder(deps, ordered, args, waitEndMs)
    return new LeaseGroup(
      deps,
      requested.map(({ name }) => leases.find((lease) => lease.name === name)!),
    )
  }
  if (args.waitMs === Number.POSITIVE_INFINITY) return untilGranted(deps, ordered[0]?.name ?? '', signal, attempt)
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      if (!(error instanceof LeaseLostError) || deps.clocks.monotonicMs() >= waitEndMs) throw error
    }
  }
}

/** Returns a copy, because the caller may change the array during the wait. */
function checkNames(names: readonly (string | NameWithSlots)[], defaultSlots: number): NameWithSlots[] {
  if (!Array.isArray(names)) throw invalidArgument(`names must be an array, not ${describe(names)}`)
  if (names.length > NAMES_MAX)
    throw invalidArgument(`names must have at most ${NAMES_MAX} entries, not ${names.length}; use coarser leases`)
  const check = (entry: string | NameWithSlots, index: number): NameWithSlots => {
    const field = `names[${index}]`
    if (typeof entry !== 'object' || entry === null) return { name: checkName(entry, field), slots: defaultSlots }
    checkOptionNames(field, entry, ENTRY_OPTIONS)
    return { name: checkName(entry.name, `${field}.name`), slots: checkSlots(entry.slots, `${field}.slots`) }
  }
  return checked(() => Array.from(names, check))
}

/** One attempt. Resolves with valid leases in the order of `names`, or releases those it got and throws. */
async function acquireInOrder(
  deps: AcquireDeps,
  names: readonly NameWithSlots[],
  args: AcquireArgs,
  waitEndMs: number,
): Promise<Lease[]> {
  const leases: Lease[] = []
  const held = new LeaseGroup(deps, leases)
  const { signal: caller } = args.callOptions
  /** Its reason is the error to throw. */
  const stop = new AbortController()
  const { signal } = stop
  const listeners = [
    onAbort(caller, () => stop.abort(abortedError(caller!, 'unknown'))),
    onAbort(deps.closing.signal, () => {
      stop.abort(closedError('unknown'))
      // A closing client completes only the releases that have already started.
      void held[Symbol.asyncDispose]()
    }),
  ]
  void keepRenewed(deps, held, args.ttlMs, signal)
  try {
    for (const entry of names) {
      const last = leases.at(-1)
      const lost = last && Lease.handleOf(last).lossSignal()
      lost?.throwIfAborted()
      listeners.push(onAbort(lost, () => stop.abort(lost!.reason)))
      const waitMs = Math.max(0, Math.ceil(waitEndMs - deps.clocks.monotonicMs()))
      leases.push(await acquire(deps, { ...args, ...entry, waitMs, callOptions: { ...args.callOptions, signal } }))
    }
    const low = leases.slice(0, -1).filter((lease) => lease.remainingMs() < args.ttlMs / 2)
    await Promise.all(low.map((lease) => lease.renew({ signal })))
    signal.throwIfAborted()
    held.assert()
    return leases
  } catch (error) {
    const cause = signal.aborted ? signal.reason : error
    await held[Symbol.asyncDispose]()
    throw cause
  } finally {
    for (const unsubscribe of listeners) unsubscribe()
    stop.abort()
  }
}

/** Renews the leases until `signal` aborts or one is lost. Never rejects: a loss shows in the lease itself. */
async function keepRenewed(deps: AcquireDeps, held: LeaseGroup, ttlMs: number, signal: AbortSignal): Promise<void> {
  try {
    for (;;) {
      await sleep(deps, ttlMs / CHECKS_PER_TTL, signal)
      await held.ensure()
    }
  } catch {
    // The attempt has ended.
  }
}
