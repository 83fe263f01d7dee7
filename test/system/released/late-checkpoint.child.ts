/**
 * Preloaded into a release's server by write.ts. After SIGURG, no checkpoint is due, so a kill leaves the rest of the
 * workload in the log, for the next start to replay. Otherwise, that would be only its last 100 ms.
 */
import { join } from 'node:path'

const { Checkpoint } = await import(join(process.env.RELEASE_CHECKOUT!, 'server/dist/replica/apply/checkpoint.js'))
const overrides = { beforeFlush: () => {}, isIdleFlushDue: () => false }
for (const method of Object.keys(overrides))
  if (!(method in Checkpoint.prototype)) throw new Error(`the release's Checkpoint has no method ${method}`)
process.on('SIGURG', () => Object.assign(Checkpoint.prototype, overrides))
