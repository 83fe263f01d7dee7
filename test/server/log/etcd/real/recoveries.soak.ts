/** Every restore and move in the manual, with a step forgotten or repeated. The seed selects half of the mistakes. */
import './pinned-etcd.js'
import t from '#tap'
import { MOVE_ETCD, RESTORE_ON_ETCD, RESTORE_ON_RAFT, rehearse } from '../../../../docs/tour/recoveries.js'
import { SEED } from '../../../../support/seed.js'

for (const recovery of [RESTORE_ON_ETCD, MOVE_ETCD, RESTORE_ON_RAFT]) {
  const titles = Object.keys(recovery.cases).filter((_, at) => (SEED + at) % 2 === 0)
  rehearse(t, recovery, titles)
}
