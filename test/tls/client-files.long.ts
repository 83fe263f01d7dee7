/** Runs the certificate file sweeps for everything that dials a server. */
import t from '#tap'
import { sweepFiles } from './file-sweeps.js'

t.setTimeout(180_000)

sweepFiles(['dialing member', 'cli', 'library'])
