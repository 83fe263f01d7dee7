/** Reads the history of changes page by page. */

import { chainedFromFields, checkLimit, checkName, checkPrefix, LIMITS, WATCH_OPS } from '@leasehold/protocol'
import { checked } from '../errors.js'
import { PAGE_OPTIONS, parseCallOptions, type RpcDeps } from '../rpc/call-options.js'
import { sendRequest } from '../rpc/request.js'
import type { HistoryOptions, HistoryPage } from '../types.js'
import type { KnownOptions } from '../util/unknown-options.js'

const OPTIONS: KnownOptions<HistoryOptions> = { ...PAGE_OPTIONS, name: true, pools: true }

/** Yields pages up to the current end. Throws CURSOR_COMPACTED if the events after `after` are gone. */
export async function* history(deps: RpcDeps, options: HistoryOptions): AsyncGenerator<HistoryPage, void, undefined> {
  let after = options.after ?? null
  const callOptions = parseCallOptions(deps, 'history', options, OPTIONS)
  const { name, prefix, limit } = checked(() => ({
    name: options.name === undefined ? null : checkName(options.name, 'name'),
    prefix: options.prefix === undefined ? null : checkPrefix(options.prefix, 'prefix'),
    limit: checkLimit(options.limit ?? LIMITS.pageDefault),
  }))
  const pools = Boolean(options.pools)
  for (;;) {
    const page = await sendRequest(deps, callOptions, {
      operation: WATCH_OPS.history,
      args: { name, prefix, cursor: after, limit, pools },
      ok: ({ events, next }) => ({ events: events.map(chainedFromFields), next }),
    })
    yield page
    if (page.next === null || page.next === after) return
    after = page.next
  }
}
