/** A change with a request token of its own: it is made once, whatever the attempts, and answered the same each time. */
import type { Op } from '@leasehold/protocol'
import type { Core } from '../core/context.js'
import { type AskOptions, ask, type Request } from './request.js'

export interface Change<T> {
  readonly op: Op
  /** What stands behind the request token. */
  readonly wanted: readonly unknown[]
  readonly read: Request<T>['read']
}

export function change<T>(core: Core, { op, wanted, read }: Change<T>, options: AskOptions): Promise<T> {
  const { session } = core
  const seq = session.open()
  let knownMs: number | null = null
  const body = () => {
    // Of the first attempt, whatever is known by now: with it the cluster judges whether the request is stale.
    knownMs ??= session.knownMs() ?? 0
    return [seq, session.lowest, knownMs, ...wanted]
  }
  return ask(core, { op, timed: true, body, read }, options).finally(() => session.answered(seq))
}
