/**
 * The `Leasehold-Cluster-Id` precondition. Fencing tokens are unique only within a cluster, so a renewal or release that
 * reaches another one could act on a different holder's grant.
 */
import { ProtocolError } from '@leasehold/protocol'
import type { FastifyRequest } from 'fastify'
import type { Context } from '../context.js'

/** Throws ProtocolError WRONG_CLUSTER if the request names another cluster. */
export function checkClusterId({ replica }: Context, { headers }: FastifyRequest): void {
  const expected = headers['leasehold-cluster-id']
  if (expected === undefined) return
  const { clusterId } = replica
  if (expected === clusterId) return
  throw new ProtocolError(
    'WRONG_CLUSTER',
    `Leasehold-Cluster-Id: this member belongs to cluster ${clusterId}, not ${String(expected).slice(0, 64)}; ` +
      'nothing was executed. Check the endpoints',
  )
}
