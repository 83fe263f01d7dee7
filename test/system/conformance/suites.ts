/** The whole conformance suite, as data. */
import type { Suite } from './harness/scenario.js'
import { leaseSuite } from './leases/suite.js'
import { quotaSuite } from './quotas/suite.js'

export const SUITES: Readonly<Record<'leases' | 'quotas', Suite<unknown>>> = { leases: leaseSuite, quotas: quotaSuite }
