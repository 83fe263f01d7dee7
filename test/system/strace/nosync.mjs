/** A mutant for `node --import`: makes the server write its batches without syncing them. */
import { AbstractChainedBatch } from 'abstract-level'

const { write } = AbstractChainedBatch.prototype
AbstractChainedBatch.prototype.write = function (options) {
  return write.call(this, { ...options, sync: false })
}
