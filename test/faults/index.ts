/** All planted faults, room by room. */

import { accessFaults } from './access.js'
import { chaosFaults } from './chaos.js'
import { clientFaults } from './client.js'
import { companyFaults } from './company.js'
import { doorFaults } from './door.js'
import { failoverFaults } from './failover.js'
import type { Fault } from './fault.js'
import { fleetFaults } from './fleets.js'
import { keyFaults } from './keys.js'
import { linearizabilityFaults } from './linearizability.js'
import { machineFaults } from './machine.js'
import { peersFaults } from './peers.js'
import { poolFaults } from './pools.js'
import { poolSurfaceFaults } from './poolsurface.js'
import { protocolFaults } from './protocol.js'
import { quotaFaults } from './quotas.js'
import { raftFaults } from './raft.js'
import { replicaFaults } from './replica.js'
import { resizingFaults } from './resizing.js'
import { restFaults } from './rest.js'
import { simulationFaults } from './simulation.js'
import { storageFaults } from './storage.js'
import { takerFaults } from './takers.js'
import { upgradeFaults } from './upgrade.js'

export const faults: readonly Fault[] = [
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
