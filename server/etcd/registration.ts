/**
 * Registers this process under its member name, and defends the name. To take a name from another data directory, a
 * process writes a claim and waits. A running holder deletes the claim, which rejects the newcomer. A holder that was
 * only frozen finds its registration replaced, and exits.
 */
import { LIMITS, memberOf, type PeerId } from '@leasehold/protocol'
import type { Comparison, Operation } from '../ports/index.js'
import { type Control, EtcdClusterError, type MemberValue, type Stored, sameBytes, withBytes } from './control.js'
import type { EtcdSession } from './session.js'

export class Registration {
  readonly #session: EtcdSession
  readonly #name: string
  readonly #value: Stored<MemberValue>
  #rejectingClaim = false
  /** Polls that have ended since `register` did. Only the first of them can have begun before the registration. */
  #polls: number | null = null
  /** A poll has shown this process's registration. */
  confirmed = false

  constructor(session: EtcdSession, peer: PeerId, address: string) {
    this.#session = session
    this.#name = memberOf(peer)
    this.#value = withBytes({ peer, address, nonce: session.nonce() })
  }

  /** `control` is a poll of this member's cluster. Throws EtcdClusterError if the name is in use or there is no room. */
  async register(control: Control): Promise<void> {
    for (let current: Control | null = control; current !== null; ) current = await this.#attempt(current)
    this.#polls = 0
  }

  /** Handles a poll. Throws EtcdClusterError if this process has lost its registration. */
  onControl({ members, values }: Control): void {
    const holder = members.get(this.#name)
    if (sameBytes(holder?.stored, this.#value.stored)) this.confirmed = true
    else if (!this.confirmed && (this.#polls === null || ++this.#polls < 2)) return
    else if (holder === undefined)
      throw new EtcdClusterError(`member ${this.#name} was removed while it was unreachable: restart it to rejoin`)
    else throw new EtcdClusterError(`another process, at ${holder.address}, now runs as member ${this.#name}`)
    const key = this.#session.keys.claim(this.#name)
    const claim = values.get(key)
    if (claim === undefined || this.#rejectingClaim) return
    this.#rejectingClaim = true
    void this.#session.transact({ compare: [{ key, value: claim }], success: [{ kind: 'delete', key }] }).then(() => {
      this.#rejectingClaim = false
    })
  }

  /** Returns the control keys for another attempt, or null if none is needed. */
  async #attempt(control: Control): Promise<Control | null> {
    const { keys, limits } = this.#session
    const [key, claimKey] = [keys.member(this.#name), keys.claim(this.#name)]
    const { stored } = this.#value
    const holder = control.members.get(this.#name)
    if (holder === undefined && control.members.size >= LIMITS.votersMax)
      throw new EtcdClusterError(
        `the cluster already has the maximum of ${LIMITS.votersMax} members: remove one with "leasehold cluster remove"`,
      )
    const compare: Comparison[] = [{ key, value: control.values.get(key) ?? null }]
    // The lock on the data directory already proves that an earlier process on the same directory has exited.
    const contested = holder !== undefined && holder.peer !== this.#value.peer
    if (contested) {
      // Another process's claim serves as well, and replacing it would make that process start over.
      const claim = control.values.get(claimKey)
      if (claim === undefined)
        await this.#session.transact({ compare, success: [{ kind: 'put', key: claimKey, value: stored }] })
      // The holder may have to finish one poll, read the claim with the next, and delete it.
      await this.#session.sleep(this.#session.extend(limits.claimMs, 3))
      compare.push({ key: claimKey, value: claim ?? stored })
    }
    const success: Operation[] = [
      { kind: 'put', key, value: stored },
      { kind: 'delete', key: claimKey },
    ]
    // New names register one at a time, so that members that start together cannot exceed the maximum.
    if (holder === undefined) {
      compare.push({ key: keys.joined, value: control.values.get(keys.joined) ?? null })
      success.push({ kind: 'put', key: keys.joined, value: stored })
    }
    if ((await this.#session.transact({ compare, success }))?.succeeded !== false) return null
    const current = (await this.#session.readControl())?.control
    const registered = current?.members.get(this.#name)?.stored
    if (current === undefined || sameBytes(registered, stored)) return null
    // Only a deleted claim shows that the holder is running. Any other change may be a late request of a dead process.
    if (!contested || !sameBytes(registered, holder.stored) || current.values.has(claimKey)) return current
    throw new EtcdClusterError(
      `a member named ${this.#name} is already running at ${holder.address}: give each member its own --name`,
    )
  }
}
