/** A mutant for `node --import`: makes the server reply before it writes, once it has started. */
import { channel } from 'node:diagnostics_channel'
import { AbstractChainedBatch } from 'abstract-level'

const LATE_MS = 100

const { write } = AbstractChainedBatch.prototype
let last = Promise.resolve()
function writeLate(options) {
  last = last
    .then(() => new Promise((resolve) => setTimeout(resolve, LATE_MS)))
    .then(() => write.call(this, options))
    .catch(() => process.abort())
  return Promise.resolve()
}
channel('net.server.socket').subscribe(() => Object.assign(AbstractChainedBatch.prototype, { write: writeLate }))
