/** The remedies that the engine's errors name. */

/** When too much of etcd's quota is in use. */
export const MORE_SPACE_HELP =
  'compact it ("etcdctl compact" now, and its auto-compaction from then on), or raise its quota and --etcd-quota-bytes'

/** After etcd has lost data, when all members have exited. */
export const RESUME_HELP =
  'run "leasehold recover quorum" on the most complete member, start it on the new directory, and then start the others on empty directories'

/** When the keys are gone. Recovering a cluster that was retired on purpose would start a second one. */
export const MISSING_KEYS_HELP = `Check --etcd and --etcd-prefix. If a restore has replaced this cluster, use the new settings and an empty directory. Only if etcd has lost its data, stop the members, and ${RESUME_HELP}`

/** When keys are damaged, although members may still be running. */
export const REBUILD_HELP =
  'take a backup from a running member, or use "leasehold recover quorum" on a stopped one. Then stop all members, delete the old prefix, and serve the result with a new --etcd-prefix on every member'

/** When the keys are in an etcd with another cluster id, and nothing is known to be lost. */
export const MOVE_HELP =
  'If etcd was moved, stop the old one or delete its prefix, start every member with its data directory, and run "leasehold recover etcd"'
