/** History events as the HTTP API returns them, and their conversion to the form that is hashed. */
import { clusterMs, fencingToken, historySeq, term, wallMs } from '../brands.js'
import type { ChainedEvent } from './events.js'

/** The fields that verification needs of an event in a history page or a watch message. */
export interface EventBody extends Omit<ChainedEvent, 'seq' | 'token' | 'wallMs' | 'clusterMs' | 'term'> {
  readonly seq: number
  readonly token: number
  /** `wallMs` in ISO 8601. */
  readonly at: string
  readonly clusterMs: number
  readonly term: number
}

export function chainedEvent(body: EventBody): ChainedEvent {
  return {
    seq: historySeq(body.seq),
    type: body.type,
    name: body.name,
    holder: body.holder,
    token: fencingToken(body.token),
    reason: body.reason,
    cause: body.cause,
    principal: body.principal,
    // biome-ignore lint/style/noRestrictedGlobals: parsing a timestamp reads no clock.
    wallMs: wallMs(Date.parse(body.at)),
    clusterMs: clusterMs(body.clusterMs),
    member: body.member,
    term: term(body.term),
    renewals: body.renewals,
    vacant: body.vacant,
    previousHash: body.previousHash,
    hash: body.hash,
  }
}
