/**
 * The map of a pool, kept up to date from the first moment that somebody wants it: who waits for it, who is told of changes, and who keeps it in a
 * file. Keeps no process alive but for those who wait.
 */

import type { PublishedMap, PublishedStates } from '@leasehold/protocol'
import { aborted, closed, LeaseholdError } from '../errors.js'
import type { AskOptions } from '../rpc/request.js'
import { Alarm, type DeadlineWheel, Timeout } from '../time/timer-wheel.js'
import { onAbort } from '../util/abort.js'
import type { SubscriptionDeps } from '../watch/watch-registry.js'
import type { MapHolder, PoolFeed } from './frame-router.js'
import type { PoolFile } from './map-file.js'
import { type Held, PoolMapState } from './map-state.js'
import { PoolWatch } from './subscription.js'
import type { PoolChange } from './types.js'

export type PoolListener = (change: PoolChange) => void

export interface PoolMirrorDeps extends SubscriptionDeps {
  readonly wheel: DeadlineWheel
  readonly poolFrames: PoolFeed
  readonly warn: (detail: string) => void
}

export interface MirrorOptions {
  readonly name: string
  /** The client's; another one where it has moved on to another cluster. */
  readonly deps: () => PoolMirrorDeps
  /** All endpoints belong to another cluster: calls moved() once there is a core for that one. */
  readonly foreign: () => void
}

interface Waiting {
  readonly done: () => void
  readonly failed: (error: LeaseholdError) => void
}

export class PoolMirror implements MapHolder {
  readonly name: string
  readonly #options: MirrorOptions
  readonly #map = new PoolMapState()
  #watch: PoolWatch | null = null
  #closed = false
  readonly #waiting = new Set<Waiting>()
  readonly #listeners = new Set<PoolListener>()
  #file: PoolFile | null = null
  /** The map as it came, and whether the file has yet to hear of it, or of what has happened to its workers. */
  #frame: Uint8Array | null = null
  #unkept = false
  /** As those who listen were told last. */
  #wasStale = false
  #wasDeleted = false
  readonly #alarm = new Alarm(() => this.#look())

  constructor(options: MirrorOptions) {
    this.#options = options
    this.name = options.name
  }

  get held(): Held | null {
    return this.#map.held
  }
  get clusterMs(): number {
    return this.#map.clusterMs
  }
  get digest(): string | null {
    return this.held?.digest ?? null
  }

  /** The cluster has not vouched for the map lately. One reading of a clock. */
  get stale(): boolean {
    return this.#options.deps().clocks.monotonicMs() >= this.#map.staleFromMs
  }

  /** What the file has is used until something comes from the cluster, which it is told of. */
  keepIn(file: PoolFile): void {
    this.#file = file
    this.#unkept = true
    if (this.held !== null) return
    const kept = file.read()
    if (kept === null) return
    this.#map.takeMap(kept.map, kept.clusterId)
    this.#map.takeStates(kept.states, Number.NEGATIVE_INFINITY)
    this.#wasStale = true
  }

  /** From now on the map is wanted. Safe to call again and again. */
  begin(): void {
    if (this.#watch !== null || this.#closed) return
    const deps = this.#options.deps()
    deps.poolFrames.add(this)
    this.#watch = new PoolWatch(deps, this.name, (error) => this.#refused(error))
  }

  /** Resolves once there is a map, an old one too. */
  async ready({ signal, timeoutMs }: AskOptions): Promise<void> {
    if (signal?.aborted) throw aborted(signal, 'no')
    if (this.#closed) throw closed('no')
    this.begin()
    if (this.#map.complete) return
    this.#watch!.hasten()
    const { calls, wheel } = this.#options.deps()
    let stop = () => {}
    const late = new Timeout(() => {})
    let waiting: Waiting | null = null
    try {
      await new Promise<void>((done, failed) => {
        waiting = { done, failed }
        this.#waiting.add(waiting)
        calls.setAwake(waiting, true)
        late.due = () => failed(this.#tooLate())
        wheel.start(late, timeoutMs)
        stop = onAbort(signal, () => failed(aborted(signal!, 'no')))
      })
    } finally {
      wheel.clear(late)
      stop()
      this.#waiting.delete(waiting!)
      calls.setAwake(waiting!, false)
    }
  }

  /** Returns how to stop. */
  listen(listener: PoolListener): () => void {
    this.begin()
    const own: PoolListener = (change) => listener(change)
    if (this.#listeners.size === 0) this.#wasStale = this.held !== null && this.stale
    this.#listeners.add(own)
    return () => void this.#listeners.delete(own)
  }

  /** Its core is another one now. */
  moved(before: PoolMirrorDeps): void {
    if (this.#watch === null) return
    this.#leave(before)
    this.begin()
  }

  /** Resolves once the file is whole. Safe to call twice. */
  async close(): Promise<void> {
    if (!this.#closed) this.#leave(this.#options.deps())
    this.#closed = true
    for (const waiting of [...this.#waiting]) waiting.failed(closed('no'))
    this.#listeners.clear()
    await this.#file?.written
  }

  // as one of those who are told by members

  tookMap(published: PublishedMap, frame: Uint8Array): void {
    const first = this.held === null
    const { clusterId } = this.#options.deps().session
    if (this.#map.takeMap(published, clusterId!) !== null) return
    this.#wasDeleted = false
    this.#frame = frame
    this.#unkept = true
    if (first) this.#wasStale = false
    this.#tell('workers')
  }

  tookStates(states: PublishedStates, frame: Uint8Array): void {
    const nowMs = this.#options.deps().clocks.monotonicMs()
    const changed = this.#map.takeStates(states, nowMs)
    if (changed) this.#unkept = true
    this.#keep(frame, nowMs)
    for (const waiting of [...this.#waiting]) waiting.done()
    if (changed) this.#tell('states')
    if (this.stale) return
    if (this.#wasStale) this.#tell('fresh')
    this.#wasStale = false
    if (this.#listeners.size > 0 && this.#alarm.slot < 0) this.#watchTime()
  }

  #keep(states: Uint8Array, nowMs: number): void {
    const { clusterId = '' } = this.held ?? {}
    if (!this.#unkept || this.#frame === null) return
    if (this.#file?.write({ clusterId, map: this.#frame, states }, nowMs)) this.#unkept = false
  }

  #refused(error: LeaseholdError): void {
    if (error.code === 'WRONG_CLUSTER') {
      this.#options.foreign()
      return
    }
    for (const waiting of [...this.#waiting]) waiting.failed(error)
    if (error.code !== 'POOL_NOT_FOUND' || this.#wasDeleted) return
    this.#wasDeleted = true
    if (this.held !== null) this.#tell('deleted')
  }

  #leave(deps: PoolMirrorDeps): void {
    deps.poolFrames.remove(this)
    deps.wheel.clear(this.#alarm)
    this.#watch?.end()
    this.#watch = null
  }

  #tooLate(): LeaseholdError {
    const { connections } = this.#options.deps()
    const why = connections.open
      ? `${this.name} has no workers yet`
      : `no member could be reached: ${connections.trouble}`
    return new LeaseholdError('UNREACHABLE', `no map has come in time: ${why}`, { executed: 'no' })
  }

  #watchTime(): void {
    this.#options.deps().wheel.set(this.#alarm, this.#map.staleFromMs)
  }

  #look(): void {
    if (this.#listeners.size === 0 || this.#wasStale) return
    if (this.stale) {
      this.#wasStale = true
      this.#tell('stale')
    } else this.#watchTime()
  }

  #tell(change: PoolChange): void {
    for (const listener of [...this.#listeners]) {
      try {
        listener(change)
      } catch (error) {
        this.#options.deps().warn(`a listener to changes of ${this.name} threw ${String(error)}`)
      }
    }
  }
}
