/** The services that the `peers` scenario compares Leasehold with. */

import type { Peer } from './competitor.js'
import { etcd } from './etcd.js'
import { zookeeper } from './zookeeper.js'

export const PEERS: readonly Peer[] = [etcd, zookeeper]
