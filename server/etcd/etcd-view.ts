/**
 * Decides whether an unanswered request means that etcd is slow for every member, or that this member is cut off. In
 * the first case, changing leaders would only add work, so timeouts grow as the request waits. In the second, they keep
 * to the latency that was measured before. Pure.
 */
import type { Latency } from './latency.js'
import type { EtcdLimits } from './limits.js'
import type { EtcdView } from './peer-report.js'

/** Reported as the age of an answer if there has been none for longer. */
const AGE_MS_MAX = 3_600_000

/** `peers` are the views of the reachable members, or null if this is the only member. */
export function viewOfEtcd(
  latency: Latency,
  peers: readonly EtcdView[] | null,
  limits: EtcdLimits,
  nowMs: number,
): EtcdView {
  const measuredMs = latency.measuredMs(nowMs)
  // Only reads are compared, because followers do not write.
  const readMs = latency.waitingMs(nowMs, 'reads')
  const isLongFor = (latencyMs: number): boolean => readMs >= limits.etcdSilenceMs + 2 * latencyMs
  const overtaken = (peer: EtcdView): boolean =>
    isLongFor(peer.latencyMs) && peer.answeredAgeMs + limits.resendMs < readMs
  // A member that has lost its peers too is most likely partitioned, and they are replacing it.
  const cutOff = peers !== null && isLongFor(measuredMs) && (peers.length === 0 || peers.some(overtaken))
  const latencyMs = cutOff ? measuredMs : Math.max(measuredMs, latency.waitingMs(nowMs))
  return {
    latencyMs: latencyMs < limits.slowMs ? 0 : Math.ceil(latencyMs),
    answeredAgeMs: Math.ceil(Math.min(nowMs - latency.answeredSentMs, AGE_MS_MAX)),
    overdue: readMs >= measuredMs + limits.slowMs,
  }
}
