/** Reads the history of changes page by page. */

import {
  chainedFromFields,
  checkLimit,
  checkName,
  checkPrefix,
  type HistoryFields,
  LIMITS,
  OP,
} from '@leasehold/protocol'
import { checked } from '../errors.js'
import { PAGE_OPTIONS, parseCallOptions, type RpcDeps } from '../rpc/call-options.js'
import { expectOk, sendRequest } from '../rpc/request.js'
import type { HistoryOptions, HistoryPage } from '../types.js'
import type { KnownOptions } from '../util/unknown-options.js'
import { poolsField } from './watch.js'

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
  const pools = poolsField(options.pools)
  const read = expectOk(([events, next]: HistoryFields) => ({ events: events.map(chainedFromFields), next }))
  for (;;) {
    const query = [name, prefix, after, limit, ...pools]
    const page = await sendRequest(deps, { op: OP.history, body: () => query, read }, callOptions)
    yield page
    if (page.next === null || page.next === after) return
    after = page.next
  }
}
