/**
 * Tracks each member's current incarnation and last executed batch, so that a batch executes at most once. A member may
 * therefore resend a batch, through any leader, until it learns the outcome.
 *
 * A batch from an earlier incarnation, or numbered at or below the last executed one, must never be executed.
 */
import type { Incarnation, Register } from '@leasehold/protocol'
import type { Entry } from '../entry.js'
import type { MachineLimits } from '../limits.js'
import type { Row } from '../tables/dirty-rows.js'
import { formatField } from '../tables/field-reader.js'
import { type Codec, Table } from '../tables/table.js'
import type { MetaTable } from './meta.js'

interface Member extends Row {
  readonly id: string
  /** The number of the current incarnation. */
  incarnation: number
  /** The nonce with which that incarnation registered. */
  nonce: string
  /** The number of the last executed batch, or 0. Never decreases within an incarnation. */
  batch: number
  url: string
  peerUrl: string
  /** The newest format that the incarnation supports. */
  formatMax: number
}

/** A read-only copy of a member's row. */
export type MemberView = Readonly<Omit<Member, keyof Row | 'incarnation'>> & { readonly incarnation: Incarnation }

const codec: Codec<Member> = {
  name: 'members',
  keyOf: (member) => member.id,
  encode: (m) => [m.incarnation, m.nonce, m.batch, m.url, m.peerUrl, ...formatField(m.formatMax)],
  decode: (id, fields) => ({
    saved: 0,
    change: -1,
    id,
    incarnation: fields.int(),
    nonce: fields.text(),
    batch: fields.int(),
    url: fields.text(),
    peerUrl: fields.text(),
    formatMax: fields.format(),
  }),
}

export class Members {
  readonly table = new Table(codec)
  readonly #limits: MachineLimits
  readonly #meta: MetaTable

  constructor(limits: MachineLimits, meta: MetaTable) {
    this.#limits = limits
    this.#meta = meta
  }

  get(id: string): Member | undefined {
    return this.table.get(id)
  }
  get isFull(): boolean {
    return this.table.size >= this.#limits.membersMax
  }

  /** Returns whether the entry's commands should execute. If so, records its batch as the last executed one. */
  acceptBatch(entry: Entry): boolean {
    if (entry.batch === 0) return true
    const member = this.table.get(entry.member)
    if (member === undefined || member.incarnation !== entry.incarnation || entry.batch <= member.batch) return false
    member.batch = entry.batch
    this.table.touch(member)
    return true
  }

  /** Registers a new incarnation of the member. */
  register({ member: id, nonce, url, peerUrl, formatMax }: Register): Member {
    const incarnation = ++this.#meta.row.incarnations
    const known = this.table.get(id)
    if (known === undefined) {
      const member: Member = { saved: 0, change: -1, id, incarnation, nonce, batch: 0, url, peerUrl, formatMax }
      this.table.insert(id, member)
      return member
    }
    Object.assign(known, { incarnation, nonce, batch: 0, url, peerUrl, formatMax })
    this.table.touch(known)
    return known
  }

  /** The member must exist. */
  remove(id: string): void {
    this.table.remove(id, this.table.get(id)!)
  }

  views(): readonly MemberView[] {
    const views: MemberView[] = []
    for (const { id, incarnation, nonce, batch, url, peerUrl, formatMax } of this.table.values())
      views.push({ id, incarnation: incarnation as Incarnation, nonce, batch, url, peerUrl, formatMax })
    return views.sort((a, b) => (a.id < b.id ? -1 : 1))
  }
}
