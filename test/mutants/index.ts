/** All planted faults, room by room. */

import { accessFaults } from './access.js'
import { companyFaults } from './batching.js'
import { chaosFaults } from './chaos.js'
import { clientFaults } from './client.js'
import { failoverFaults } from './failover.js'
import { fleetFaults } from './fleets.js'
import { restFaults } from './idle.js'
import { doorFaults } from './intake.js'
import { keyFaults } from './keys.js'
import { linearizabilityFaults } from './linearizability.js'
import { machineFaults } from './machine.js'
import type { Mutant } from './mutant.js'
import { peersFaults } from './peers.js'
import { poolSurfaceFaults } from './pool-api.js'
import { poolFaults } from './pools.js'
import { protocolFaults } from './protocol.js'
import { takerFaults } from './quota-bound.js'
import { quotaFaults } from './quotas.js'
import { raftFaults } from './raft.js'
import { replicaFaults } from './replica.js'
import { resizingFaults } from './resizing.js'
import { simulationFaults } from './simulation.js'
import { storageFaults } from './storage.js'
import { upgradeFaults } from './upgrade.js'

export const mutants: readonly Mutant[] = [
  ...accessFaults,
  ...chaosFaults,
  ...clientFaults,
  ...companyFaults,
  ...doorFaults,
  ...quotaFaults,
  ...keyFaults,
  ...takerFaults,
  ...failoverFaults,
  ...fleetFaults,
  ...linearizabilityFaults,
  ...machineFaults,
  ...peersFaults,
  ...poolFaults,
  ...poolSurfaceFaults,
  ...protocolFaults,
  ...raftFaults,
  ...replicaFaults,
  ...resizingFaults,
  ...restFaults,
  ...simulationFaults,
  ...storageFaults,
  ...upgradeFaults,
]
