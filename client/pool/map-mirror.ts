/**
 * The map of a pool, kept up to date from the first moment that somebody wants it: who waits for it, who is told of changes, and who keeps it in a
 * file. Keeps no process alive but for those who wait.
 */

import type { PublishedMap, PublishedStates } from '@leasehold/protocol'
import { abortedError, closedError, LeaseholdError } from '../errors.js'
import type { RequestOptions } from '../rpc/request.js'
import { Alarm, Timeout, type TimerWheel } from '../time/timer-wheel.js'
import { onAbort } from '../util/abort.js'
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
  /** The client's; another one where it has moved on to another cluster. */
  readonly deps: () => PoolMirrorDeps
  /** All endpoints belong to another cluster: calls moved() once there is a core for that one. */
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
  /** The map as it came, and whether the file has yet to hear of it, or of what has happened to its workers. */
  #frame: Uint8Array | null = null
  #dirty = false
  /** As those who listen were told last. */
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

  /** The cluster has not vouched for the map lately. One reading of a clock. */
  get stale(): boolean {
    return this.#options.deps().clocks.monotonicMs() >= this.#map.staleFromMs
  }

  /** What the file has is used until something comes from the cluster, which it is told of. */
  persistTo(file: PoolMapFile): void {
    this.#file = file
    this.#dirty = true
    if (this.current !== null) return
    const saved = file.read()
    if (saved === null) return
    this.#map.applyMap(saved.map, saved.clusterId)
    this.#map.applyStates(saved.states, Number.NEGATIVE_INFINITY)
    this.#wasStale = true
  }

  /** From now on the map is wanted. Safe to call again and again. */
  subscribe(): void {
    if (this.#subscription !== null || this.#closed) return
    const deps = this.#options.deps()
    deps.poolFrames.add(this)
    this.#subscription = new PoolSubscription(deps, this.name, (error) => this.#rejected(error))
  }

  /** Resolves once there is a map, an old one too. */
  async ready({ signal, timeoutMs }: RequestOptions): Promise<void> {
    if (signal?.aborted) throw abortedError(signal, 'no')
    if (this.#closed) throw closedError('no')
    this.subscribe()
    if (this.#map.complete) return
    this.#subscription!.retryNow()
    const { calls, wheel } = this.#options.deps()
    let stop = () => {}
    const timeout = new Timeout(() => {})
    let waiter: MapWaiter | null = null
    try {
      await new Promise<void>((done, failed) => {
        waiter = { done, failed }
        this.#waiters.add(waiter)
        calls.setWaiter(waiter, true)
        timeout.due = () => failed(this.#timeoutError())
        wheel.start(timeout, timeoutMs)
        stop = onAbort(signal, () => failed(abortedError(signal!, 'no')))
      })
    } finally {
      wheel.clear(timeout)
      stop()
      this.#waiters.delete(waiter!)
      calls.setWaiter(waiter!, false)
    }
  }

  /** Returns how to stop. */
  listen(listener: PoolListener): () => void {
    this.subscribe()
    const own: PoolListener = (change) => listener(change)
    if (this.#listeners.size === 0) this.#wasStale = this.current !== null && this.stale
    this.#listeners.add(own)
    return () => void this.#listeners.delete(own)
  }

  /** Its core is another one now. */
  resubscribe(previous: PoolMirrorDeps): void {
    if (this.#subscription === null) return
    this.#unsubscribe(previous)
    this.subscribe()
  }

  /** Resolves once the file is whole. Safe to call twice. */
  async close(): Promise<void> {
    if (!this.#closed) this.#unsubscribe(this.#options.deps())
    this.#closed = true
    for (const waiter of [...this.#waiters]) waiter.failed(closedError('no'))
    this.#listeners.clear()
    await this.#file?.written
  }

  // as one of those who are told by members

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
    this.#save(frame, nowMs)
    for (const waiter of [...this.#waiters]) waiter.done()
    if (changed) this.#notify('states')
    if (this.stale) return
    if (this.#wasStale) this.#notify('fresh')
    this.#wasStale = false
    if (this.#listeners.size > 0 && this.#alarm.slot < 0) this.#scheduleStaleCheck()
  }

  #save(states: Uint8Array, nowMs: number): void {
    const { clusterId = '' } = this.current ?? {}
    if (!this.#dirty || this.#frame === null) return
    if (this.#file?.write({ clusterId, map: this.#frame, states }, nowMs)) this.#dirty = false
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

  #timeoutError(): LeaseholdError {
    const { connections } = this.#options.deps()
    const reason = connections.open
      ? `${this.name} has no workers yet`
      : `no member could be reached: ${connections.disconnectReason}`
    return new LeaseholdError('UNREACHABLE', `no map has come in time: ${reason}`, { executed: 'no' })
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
        this.#options.deps().warn(`a listener to changes of ${this.name} threw ${String(error)}`)
      }
    }
  }
}
