/**
 * The first log entry of a new cluster, which holds the initial configuration. It is byte-identical on every member and
 * committed by definition.
 */
import { type Configuration, clusterMs, INTERNAL_OP, incarnation, logIndex, term, wallMs } from '@leasehold/protocol'
import type { Entry } from '../entry.js'

export function bootstrapEntry(configuration: Configuration): Entry {
  return {
    term: term(1),
    index: logIndex(1),
    timeMs: clusterMs(0),
    wallMs: wallMs(0),
    member: '',
    incarnation: incarnation(0),
    batch: 0,
    commands: [{ op: INTERNAL_OP.configure, configuration }],
  }
}
