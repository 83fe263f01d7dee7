/**
 * The tokens that a member has granted to clients: one allotment per quota and session. A client's allotment expires
 * no later than the member's own. Tokens that are unreported by then count as spent, since they may have been.
 */

import { QUOTA_LIMITS as L } from '../limits.js'
import type { SharedMemory } from '../memory.js'

/** The member's current allotment of a quota. */
interface Parent {
  readonly name: string
  readonly generation: symbol
}

/** The counts are cumulative, and spent + returned <= granted. */
export interface ClientAllotment {
  readonly id: number
  /** That of the member's allotment when the tokens were granted. */
  readonly generation: symbol
  granted: number
  spent: number
  returned: number
  /** When tokens were last granted. */
  grantedMs: number
  /** True once the client has dropped it. */
  dropped: boolean
}

export class ClientAllotments {
  readonly #memory: SharedMemory
  readonly #bySession = new Map<object, Map<string, ClientAllotment>>()
  #lastId = 0
  #count = 0

  constructor(memory: SharedMemory) {
    this.#memory = memory
  }

  /** The session's allotment of this quota, or null if it has none or it has expired. */
  find(session: object, { name, generation }: Parent): ClientAllotment | null {
    const found = this.#bySession.get(session)?.get(name)
    return found?.generation === generation && !found.dropped ? found : null
  }

  /** When the session was last granted tokens of this quota, even under an expired allotment. 0 if never. */
  lastGrantMs(session: object, quota: string): number {
    return this.#bySession.get(session)?.get(quota)?.grantedMs ?? 0
  }

  /** Opens an allotment, replacing an expired one. Returns null if there are too many. A session's first needs no room. */
  open(session: object, { name, generation }: Parent): ClientAllotment | null {
    const allotments = this.#bySession.get(session) ?? new Map<string, ClientAllotment>()
    const isNew = !allotments.has(name)
    if (isNew && (allotments.size >= L.allotmentsPerSessionMax || this.#count >= L.allotmentsMax)) return null
    if (isNew && allotments.size > 0 && !this.#memory.hasRoom()) return null
    if (isNew) this.#add(1)
    const counts = { granted: 0, spent: 0, returned: 0, grantedMs: 0 }
    const opened = { id: ++this.#lastId, generation, ...counts, dropped: false }
    allotments.set(name, opened)
    this.#bySession.set(session, allotments)
    return opened
  }

  /** Forgets a closed session. Its client may spend its tokens until they expire, but can no longer report them. */
  forget(session: object): void {
    this.#add(-(this.#bySession.get(session)?.size ?? 0))
    this.#bySession.delete(session)
  }

  #add(count: number): void {
    this.#count += count
    this.#memory.add(count * L.allotmentBytes)
  }
}
