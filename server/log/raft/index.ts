/** The replicated log on built-in Raft. */
export { RaftLog } from './raft-log.js'
