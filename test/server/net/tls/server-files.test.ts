/** Runs the certificate file sweeps for the server. The other consumers share its reader and run in the long tests. */
import { sweepExpiry, sweepFiles } from './file-sweeps.js'

sweepFiles(['server'])
sweepExpiry()
