/**
 * The tokens that a member has granted to clients: one allotment per quota and session. A client's allotment expires
 * no later than the member's own. Tokens that are unreported by then count as spent, since they may have been.
 */

import { QUOTA_LIMITS as L } from '../limits.js'
import type { Account } from './account.js'

/** The counts are cumulative, and spent + returned <= granted. */
export interface ClientTab {
  readonly number: number
  readonly quota: string
  /** The ID of the member's allotment that the tokens came from. */
  readonly of: number
  granted: number
  spent: number
  returned: number
  /** When tokens were last granted. */
  passedMs: number
  /** True once the member's allotment has expired, or the client has dropped this one. */
  over: boolean
}

export class ClientTabs {
  readonly #bySession = new Map<object, Map<string, ClientTab>>()
  #lastId = 0
  #count = 0

  /** The session's allotment of this quota, or null if it has none or it has expired. */
  find(session: object, { name, tab }: Account): ClientTab | null {
    const found = this.#bySession.get(session)?.get(name)
    return found === undefined || found.over || found.of !== tab ? null : found
  }

  /** When the session was last granted tokens of this quota, even under an expired allotment. 0 if never. */
  passedMs(session: object, quota: string): number {
    return this.#bySession.get(session)?.get(quota)?.passedMs ?? 0
  }

  /** Opens an allotment, replacing an expired one. Returns null if there are too many. */
  open(session: object, { name, tab }: Account): ClientTab | null {
    const tabs = this.#bySession.get(session) ?? new Map<string, ClientTab>()
    const fresh = !tabs.has(name)
    if (fresh && (tabs.size >= L.tabsPerSessionMax || this.#count >= L.tabsMax)) return null
    if (fresh) this.#count++
    const counts = { granted: 0, spent: 0, returned: 0, passedMs: 0 }
    const opened = { number: ++this.#lastId, quota: name, of: tab, ...counts, over: false }
    tabs.set(name, opened)
    this.#bySession.set(session, tabs)
    return opened
  }

  /** Forgets a closed session. Its client may spend its tokens until they expire, but can no longer report them. */
  forget(session: object): void {
    this.#count -= this.#bySession.get(session)?.size ?? 0
    this.#bySession.delete(session)
  }
}
