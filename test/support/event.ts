import { type ChainedEvent, clusterMs, fencingToken, historySeq, term, wallMs } from '@leasehold/protocol'

/** Builds a history event with dummy hashes. */
export const event = (seq: number, name = `n${seq}`): ChainedEvent => ({
  seq: historySeq(seq),
  type: 'granted',
  name,
  holder: 'h',
  token: fencingToken(seq),
  reason: null,
  cause: 'acquire',
  principal: 'p',
  wallMs: wallMs(0),
  clusterMs: clusterMs(seq),
  member: 'm1',
  term: term(1),
  renewals: 0,
  vacant: false,
  previousHash: '0'.repeat(64),
  hash: '1'.repeat(64),
})
