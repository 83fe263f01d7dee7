/** A mutant for `node --import`: makes the server continue without waiting for its syncs. */
import { AbstractChainedBatch } from 'abstract-level'

const { write } = AbstractChainedBatch.prototype
AbstractChainedBatch.prototype.write = function (options) {
  write.call(this, options).catch(() => process.abort())
  return Promise.resolve()
}
