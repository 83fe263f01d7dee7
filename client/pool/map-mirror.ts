/**
 * Keeps a local copy of a pool's map up to date from its first use. It wakes callers that wait for the map, notifies
 * listeners, and saves the map to a file. It keeps the process alive only while a caller waits.
 */

import { keepsHistory, type PublishedMap, type PublishedStates } from '@leasehold/protocol'
import { abortedError, closedError, LeaseholdError } from '../errors.js'
import type { RequestOptions } from '../rpc/request.js'
import { withTimeout } from '../time/sleep.js'
import { Alarm, type TimerWheel } from '../time/timer-wheel.js'
import { currentContext } from '../util/context.js'
import type { SubscriptionDeps } from '../watch/watch-registry.js'
import type { PoolFrameReceiver, PoolFrameRouter } from './frame-router.js'
import type { PoolMapFile } from './map-file.js'
import { type CurrentMap, PoolMapState } from './map-state.js'
import { PoolSubscription } from './subscription.js'
import type { PoolChange } from './types.js'

export type PoolListener = (change: PoolChange) => void

export interface PoolMirrorDeps extends SubscriptionDeps {
  readonly wheel: TimerWheel
  readonly poolFrames: PoolFrameRouter
  readonly warn: (detail: string) => void
}

export interface MirrorOptions {
  readonly name: string
  /** A function, because the dependencies are replaced when the client follows its pools to another cluster. */
  readonly deps: () => PoolMirrorDeps
  /** Called if all endpoints belong to another cluster. It must replace `deps` and then call `resubscribe`. */
  readonly onWrongCluster: () => void
}

interface MapWaiter {
  readonly done: () => void
  readonly failed: (error: LeaseholdError) => void
}

export class PoolMapMirror implements PoolFrameReceiver {
  readonly name: string
  readonly #options: MirrorOptions
  readonly #map = new PoolMapState()
  #subscription: PoolSubscription | null = null
  #closed = false
  readonly #waiters = new Set<MapWaiter>()
  readonly #listeners = new Set<PoolListener>()
  #file: PoolMapFile | null = null
  /** The undecoded frame of the current map. */
  #frame: Uint8Array | null = null
  /** The map or the worker states have changed since they were last passed to the file. */
  #dirty = false
  /** Whether listeners were last told that the map is stale. */
  #wasStale = false
  #wasDeleted = false
  readonly #alarm = new Alarm(() => this.#checkStale())

  constructor(options: MirrorOptions) {
    this.#options = options
    this.name = options.name
  }

  get current(): CurrentMap | null {
    return this.#map.current
  }
  get clusterMs(): number {
    return this.#map.clusterMs
  }
  get digest(): string | null {
    return this.current?.digest ?? null
  }
  get lacksHistory(): boolean {
    const map = this.current?.table.map
    return map !== undefined && keepsHistory(map.spec) && map.history === undefined
  }

  /** Whether the cluster has not confirmed the map recently. Costs one clock read. */
  get stale(): boolean {
    return this.#options.deps().clocks.monotonicMs() >= this.#map.staleFromMs
  }

  /** Saves future maps to `file`. Until the cluster sends one, uses the map that is already in the file. */
  persistTo(file: PoolMapFile): void {
    this.#file = file
    this.#dirty = true
    if (this.current !== null) return
    const saved = file.read()
    if (saved === null) return
    this.#map.applyMap(saved.map, saved.clusterId)
    this.#frame = saved.frame
    this.#map.applyStates(saved.states, Number.NEGATIVE_INFINITY)
    this.#wasStale = true
  }

  /** Subscribes to the pool's frames. Idempotent. */
  subscribe(): void {
    if (this.#subscription !== null || this.#closed) return
    const deps = this.#options.deps()
    deps.poolFrames.add(this)
    this.#subscription = new PoolSubscription(deps, this.name, (error) => this.#rejected(error))
  }

  /** Resolves once there is a map with worker states, even a stale one. */
  async ready(options: RequestOptions): Promise<void> {
    if (options.signal?.aborted) throw abortedError(options.signal, 'no')
    if (this.#closed) throw closedError('no')
    this.subscribe()
    if (this.#map.complete) return
    this.#subscription!.retryNow()
    const { calls, wheel } = this.#options.deps()
    let waiter!: MapWaiter
    const arrived = new Promise<void>((done, failed) => {
      waiter = { done, failed }
    })
    this.#waiters.add(waiter)
    calls.setWaiter(waiter, true)
    try {
      await withTimeout(wheel, arrived, options, this.#timeoutError, () => 'no')
    } finally {
      this.#waiters.delete(waiter)
      calls.setWaiter(waiter, false)
    }
  }

  /** Returns a function that removes the listener. */
  listen(listener: PoolListener): () => void {
    this.subscribe()
    const context = currentContext()
    const own: PoolListener = (change) => context.runInAsyncScope(() => listener(change))
    if (this.#listeners.size === 0) this.#wasStale = this.current !== null && this.stale
    this.#listeners.add(own)
    return () => void this.#listeners.delete(own)
  }

  /** Moves the subscription from `previous` to the current dependencies. */
  resubscribe(previous: PoolMirrorDeps): void {
    if (this.#subscription === null) return
    this.#unsubscribe(previous)
    this.subscribe()
  }

  /** Resolves once the latest map is saved. Safe to call twice. */
  async close(): Promise<void> {
    if (!this.#closed) this.#unsubscribe(this.#options.deps())
    this.#closed = true
    for (const waiter of [...this.#waiters]) waiter.failed(closedError('no'))
    this.#listeners.clear()
    await this.#file?.close()
  }

  // PoolFrameReceiver

  receiveMap(published: PublishedMap, frame: Uint8Array): void {
    const first = this.current === null
    const { clusterId } = this.#options.deps().session
    if (this.#map.applyMap(published, clusterId!) !== null) return
    this.#wasDeleted = false
    this.#frame = frame
    this.#dirty = true
    if (first) this.#wasStale = false
    this.#notify('workers')
  }

  receiveStates(states: PublishedStates, frame: Uint8Array): void {
    const nowMs = this.#options.deps().clocks.monotonicMs()
    const changed = this.#map.applyStates(states, nowMs)
    if (changed) this.#dirty = true
    this.#save(frame)
    for (const waiter of [...this.#waiters]) waiter.done()
    if (changed) this.#notify('states')
    if (this.stale) return
    if (this.#wasStale) this.#notify('fresh')
    this.#wasStale = false
    if (this.#listeners.size > 0 && this.#alarm.bucket < 0) this.#scheduleStaleCheck()
  }

  #save(states: Uint8Array): void {
    const { clusterId = '' } = this.current ?? {}
    if (!this.#dirty || this.#frame === null) return
    this.#file?.save({ clusterId, map: this.#frame, states })
    this.#dirty = false
  }

  #rejected(error: LeaseholdError): void {
    if (error.code === 'WRONG_CLUSTER') {
      this.#options.onWrongCluster()
      return
    }
    for (const waiter of [...this.#waiters]) waiter.failed(error)
    if (error.code !== 'POOL_NOT_FOUND' || this.#wasDeleted) return
    this.#wasDeleted = true
    if (this.current !== null) this.#notify('deleted')
  }

  #unsubscribe(deps: PoolMirrorDeps): void {
    deps.poolFrames.remove(this)
    deps.wheel.clear(this.#alarm)
    this.#subscription?.end()
    this.#subscription = null
  }

  readonly #timeoutError = (): LeaseholdError => {
    const { connections } = this.#options.deps()
    const reason = connections.open
      ? `${this.name} has no workers yet`
      : `no member could be reached: ${connections.disconnectReason}`
    return new LeaseholdError('UNREACHABLE', `timed out waiting for the pool map: ${reason}`, { executed: 'no' })
  }

  #scheduleStaleCheck(): void {
    this.#options.deps().wheel.set(this.#alarm, this.#map.staleFromMs)
  }

  #checkStale(): void {
    if (this.#listeners.size === 0 || this.#wasStale) return
    if (this.stale) {
      this.#wasStale = true
      this.#notify('stale')
    } else this.#scheduleStaleCheck()
  }

  #notify(change: PoolChange): void {
    for (const listener of [...this.#listeners]) {
      try {
        listener(change)
      } catch (error) {
        this.#options.deps().warn(`an onChange listener of pool ${this.name} threw ${String(error)}`)
      }
    }
  }
}
