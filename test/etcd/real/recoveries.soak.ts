/** Every restore and move in the manual, with each of its steps forgotten or repeated. */
import t from '#tap'
import { MOVE_ETCD, RESTORE_ON_ETCD, RESTORE_ON_RAFT, rehearse } from '../../tour/recoveries.js'

for (const recovery of [RESTORE_ON_ETCD, MOVE_ETCD, RESTORE_ON_RAFT]) rehearse(t, recovery)
