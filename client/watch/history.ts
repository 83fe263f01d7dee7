/** Reading the audit, page by page, as far as it goes at the moment. */
import {
  chainedFromFields,
  checkLimit,
  checkName,
  checkPrefix,
  type HistoryFields,
  LIMITS,
  OP,
} from '@leasehold/protocol'
import { parseCallOptions } from '../core/call-options.js'
import type { Core } from '../core/context.js'
import { type Known, WAIT_OPTIONS } from '../core/unknown-options.js'
import { checked } from '../errors.js'
import { ask, isOk, outcomeError } from '../rpc/request.js'
import type { HistoryOptions, HistoryPage } from '../types.js'
import { poolsField } from './watch.js'

const OPTIONS: Known<HistoryOptions> = {
  ...WAIT_OPTIONS,
  name: true,
  prefix: true,
  after: true,
  limit: true,
  pools: true,
}

/** Pages until the end of what is there now. Throws CURSOR_COMPACTED where it cannot go on from `after`. */
export async function* history(core: Core, options: HistoryOptions): AsyncGenerator<HistoryPage, void, undefined> {
  let after = options.after ?? null
  const asked = parseCallOptions(core, 'history', options, OPTIONS)
  const query = check(options)
  for (;;) {
    const cursor = after
    const page = await ask<HistoryPage>(
      core,
      {
        op: OP.history,
        body: () => [query.name, query.prefix, cursor, query.limit, ...query.pools],
        read: (code, fields) => {
          if (!isOk(code)) throw outcomeError(code, fields)
          const [events, next] = fields as HistoryFields
          return { events: events.map(chainedFromFields), next }
        },
      },
      asked,
    )
    yield page
    if (page.next === null || page.next === after) return
    after = page.next
  }
}

function check(options: HistoryOptions) {
  return checked(() => ({
    name: options.name === undefined ? null : checkName(options.name, 'name'),
    prefix: options.prefix === undefined ? null : checkPrefix(options.prefix, 'prefix'),
    limit: checkLimit(options.limit ?? LIMITS.pageDefault),
    pools: poolsField(options.pools),
  }))
}
