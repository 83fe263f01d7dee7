/** The services that the `peers` scenario compares Leasehold with. */

import type { Competitor } from './competitor.js'
import { etcd } from './etcd.js'
import { zookeeper } from './zookeeper.js'

export const COMPETITORS: readonly Competitor[] = [etcd, zookeeper]
