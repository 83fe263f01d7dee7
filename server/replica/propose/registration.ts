/**
 * Registers this process with the cluster and holds its incarnation, the number that identifies one
 * process lifetime of a member. The registration is repeated until it is seen applied. A nonce identifies the process,
 * so a repeat does not create a second incarnation. No client command may be proposed before registration.
 */
import {
  encodeCommands,
  INTERNAL_OP,
  INTERNAL_OPS,
  type Incarnation,
  OK,
  type Register,
  type Reply,
} from '@leasehold/protocol'
import type { Entry, MemberView } from '../../machine/index.js'
import { withHold } from '../format-hold.js'
import { REPLICA_LIMITS } from '../limits.js'
import type { ReplicaDeps } from '../options.js'

const NONCE_BYTES = 12

export class Registration {
  readonly command: Register
  readonly body: Uint8Array
  /** Null until the registration is applied. */
  incarnation: Incarnation | null = null
  #sentMs = Number.NEGATIVE_INFINITY

  constructor({ memberId: member, url = '', peerUrl = '', random, holdFormat }: ReplicaDeps) {
    const nonce = Array.from(random.bytes(NONCE_BYTES), (byte) => byte.toString(16).padStart(2, '0')).join('')
    this.command = { op: INTERNAL_OP.register, member, url, peerUrl, ...withHold(nonce, holdFormat) }
    this.body = encodeCommands([this.command])
  }

  /** Whether the registration should be sent, or sent again. */
  isDue(nowMs: number): boolean {
    return this.incarnation === null && nowMs - this.#sentMs >= REPLICA_LIMITS.registerRetryMs
  }

  markSent(nowMs: number): void {
    this.#sentMs = nowMs
  }

  /** Makes the registration due at once: it may have been lost with the leader or the link. */
  retryNow(): void {
    this.#sentMs = Number.NEGATIVE_INFINITY
  }

  /** Handles a registration of this member, from an entry or a snapshot. Throws if it supersedes this process. */
  onRegistration({ nonce, incarnation }: Pick<MemberView, 'nonce' | 'incarnation'>): void {
    if (nonce === this.command.nonce) this.incarnation ??= incarnation
    else if (this.incarnation !== null)
      throw new Error(`another process runs as member ${this.command.member}, so this one must exit`)
  }

  /** Looks for the registration in an applied entry. Throws if another process of this member registered later. */
  onApplied(entry: Entry, replies: readonly Reply[]): void {
    if (entry.batch !== 0) return
    entry.commands.forEach((command, i) => {
      if (command.op !== INTERNAL_OP.register || command.member !== this.command.member) return
      const reply = replies[i]
      if (reply?.code === OK)
        this.onRegistration({ nonce: command.nonce, ...INTERNAL_OPS.register.reply.decode(reply.fields) })
    })
  }
}
