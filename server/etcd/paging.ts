/** Chooses how many log records one poll reads. etcd limits a read only by count, and a record may have 1 MiB. Pure. */
import type { Operation } from '../ports/index.js'
import type { Control } from './control.js'
import type { EtcdSession } from './session.js'

/** Reads the records after `index`. `control` is the last poll, and `recordBytes` the largest record that it found. */
export function nextPage(
  { keys, limits }: Pick<EtcdSession, 'keys' | 'limits'>,
  index: number,
  control: Pick<Control, 'end' | 'snapshot'> | null,
  recordBytes: number,
): Operation {
  const key = keys.record(index + 1)
  const limit = Math.max(1, Math.min(limits.pageRecords, Math.floor(limits.pageBytes / recordBytes)))
  const { end = null, snapshot = null } = control ?? {}
  // The log from the snapshot to that poll's end has a known size. In small pages, a slow etcd would take minutes.
  const isKnown = end !== null && index >= (snapshot?.index ?? 0) && end.index - index > limits.pageRecords
  if (!isKnown || end.logBytes - (snapshot?.logBytes ?? 0) > limits.backlogBytesMax)
    return { kind: 'get', key, end: keys.log.end, limit }
  return { kind: 'get', key, end: keys.record(end.index + 1), limit: limits.knownPageFactor * limits.pageRecords }
}
