/**
 * What members publish of pools, handed to those who hold a map of them. A frame that cannot be read is passed over: the next one comes by itself, so
 * nothing is ever asked for again.
 */

import {
  decodeMap,
  decodeStates,
  digestOfMap,
  FRAME_KIND,
  openFrame,
  ProtocolError,
  type PublishedMap,
  type PublishedStates,
} from '@leasehold/protocol'

export interface MapHolder {
  readonly name: string
  /** Of the map that it has. */
  readonly digest: string | null
  /** `frame`: as it came. */
  tookMap(map: PublishedMap, frame: Uint8Array): void
  tookStates(states: PublishedStates, frame: Uint8Array): void
}

export class PoolFeed {
  readonly #holders = new Map<string, MapHolder>()
  readonly #warn: (detail: string) => void
  #warned = false

  constructor(warn: (detail: string) => void) {
    this.#warn = warn
  }

  /** Somebody wants to hear every second that the cluster is there. */
  get any(): boolean {
    return this.#holders.size > 0
  }

  add(holder: MapHolder): void {
    this.#holders.set(holder.name, holder)
  }
  remove(holder: MapHolder): void {
    if (this.#holders.get(holder.name) === holder) this.#holders.delete(holder.name)
  }

  published(frame: Uint8Array): void {
    try {
      if (openFrame(frame).kind === FRAME_KIND.states) this.#states(decodeStates(frame), frame)
      else this.#map(frame)
    } catch (error) {
      if (!(error instanceof ProtocolError)) throw error
      if (!this.#warned) this.#warn(`what was published of a pool cannot be read, and is passed over: ${error.message}`)
      this.#warned = true
    }
  }

  #states(states: PublishedStates, frame: Uint8Array): void {
    for (const holder of this.#holders.values()) if (holder.digest === states.digest) holder.tookStates(states, frame)
  }

  /** Most maps are the one that is here already. */
  #map(frame: Uint8Array): void {
    const digest = digestOfMap(frame)
    for (const holder of this.#holders.values()) if (holder.digest === digest) return
    const published = decodeMap(frame)
    this.#holders.get(published.map.name)?.tookMap(published, frame)
  }
}
