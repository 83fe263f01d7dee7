/** Data stays compatible with every release, in both directions. The tests share a process, which loads the server once. */
import './raft-data.js'
import './etcd-data.js'
import './held-format.js'
import './outcome-data.js'
