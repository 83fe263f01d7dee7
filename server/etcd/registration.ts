/**
 * Registers this process under its member name, and defends the name. To take a name from another data directory, a
 * process writes a claim and waits. A running holder deletes the claim, which rejects the newcomer. A holder that was
 * only frozen finds its registration replaced, and exits.
 *
 * If all places are taken, a new name claims every registered one, and replaces a member that does not answer. A member
 * that has stopped cleanly is replaced without a claim.
 */
import { LIMITS, memberOf, type PeerId } from '@leasehold/protocol'
import type { Comparison, Operation, Transaction } from '../ports/index.js'
import {
  type Control,
  EtcdClusterError,
  encodeValue,
  type MemberValue,
  type Stored,
  sameBytes,
  withBytes,
} from './control.js'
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

  /** The transaction that marks this registration as stopped. */
  get release(): Transaction {
    const { stored, ...value } = this.#value
    const key = this.#session.keys.member(this.#name)
    return {
      compare: [{ key, value: stored }],
      success: [{ kind: 'put', key, value: encodeValue({ ...value, stopped: true }) }],
    }
  }

  /** Returns the control keys for another attempt, or null if none is needed. */
  async #attempt(control: Control): Promise<Control | null> {
    const { keys } = this.#session
    const [key, claimKey] = [keys.member(this.#name), keys.claim(this.#name)]
    const { stored } = this.#value
    const holder = control.members.get(this.#name)
    if (holder === undefined && control.members.size >= LIMITS.votersMax) return this.#makeRoom(control)
    const compare: Comparison[] = [{ key, value: control.values.get(key) ?? null }]
    // The lock on the data directory already proves that an earlier process on the same directory has exited.
    const contested = holder !== undefined && holder.peer !== this.#value.peer && holder.stopped !== true
    if (contested) compare.push({ key: claimKey, value: await this.#claim(this.#name, control) })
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

  /** Claims a registered name, and gives its holder time to answer. Returns the claim. */
  async #claim(name: string, { values }: Control): Promise<Uint8Array> {
    const { keys, limits } = this.#session
    // Another process's claim serves as well, and replacing it would make that process start over.
    const claim = values.get(keys.claim(name))
    if (claim === undefined)
      await this.#session.transact({
        compare: [{ key: keys.member(name), value: values.get(keys.member(name))! }],
        success: [{ kind: 'put', key: keys.claim(name), value: this.#value.stored }],
      })
    // The holder may have to finish one poll, read the claim with the next, and delete it.
    await this.#session.sleep(this.#session.extend(limits.claimMs, 3))
    return claim ?? this.#value.stored
  }

  /** Unregisters one member that is not running, and returns the control keys for another attempt. */
  async #makeRoom(control: Control): Promise<Control | null> {
    const { keys, telemetry } = this.#session
    const members = [...control.members]
    const stopped = members.find(([, member]) => member.stopped === true)
    if (stopped !== undefined) return this.#unregister(...stopped, [])
    const claims = await Promise.all(members.map(([name]) => this.#claim(name, control)))
    const current = (await this.#session.readControl())?.control
    if (current === undefined) return null
    if (!members.every(([name, { stored }]) => sameBytes(current.members.get(name)?.stored, stored))) return current
    for (const [at, [name, member]] of members.entries()) {
      const claim = { key: keys.claim(name), value: claims[at]! }
      if (!sameBytes(current.values.get(claim.key), claim.value)) continue
      telemetry.log('warn', 'removing an absent member', { peer: member.peer })
      return this.#unregister(name, member, [claim])
    }
    if (members.some(([name]) => current.values.has(keys.claim(name)))) return current
    throw new EtcdClusterError(`the cluster already has the maximum of ${LIMITS.votersMax} members running: stop one`)
  }

  async #unregister(name: string, member: Stored<MemberValue>, more: readonly Comparison[]): Promise<Control | null> {
    const { keys } = this.#session
    await this.#session.transact({
      compare: [{ key: keys.member(name), value: member.stored }, ...more],
      success: [keys.member(name), keys.claim(name)].map((key) => ({ kind: 'delete', key })),
    })
    return (await this.#session.readControl())?.control ?? null
  }
}
