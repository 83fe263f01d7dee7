import { sweepFiles } from './file-sweeps.js'

sweepFiles(['dialing member', 'cli', 'library'])
