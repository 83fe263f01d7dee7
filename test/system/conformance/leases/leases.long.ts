/** The gate's part of the conformance suite of leases. */
import t from '#tap'
import { runSuite } from '../harness/run-suite.js'
import { leaseSuite } from './suite.js'

// One cluster's programs start while another's outage lasts.
t.jobs = 4
await runSuite(t, leaseSuite, 'gate')
