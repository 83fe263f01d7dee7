/** Finds the keys that a change of a per-key quota would leave without their assigned plan. */

import { planOf, type QuotaSpec } from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { quotaPath } from '../quota/format.js'
import type { Change, PlanContext } from './changes.js'

/** Warns about each removed plan that has assigned keys, or with `strict` reports it as a problem. */
export async function checkOrphans(
  http: HttpClient,
  changes: readonly Change<QuotaSpec>[],
  { strict, warn }: PlanContext,
): Promise<void> {
  for (const { name, before, after, report } of changes) {
    const removed = Object.keys(before?.plans ?? {}).filter((plan) => after === null || !planOf(after, plan))
    if (removed.length === 0) continue
    const { body } = await http.request<Body<'Usage'> | null>({
      method: 'GET',
      path: `${quotaPath(name)}/usage`,
      expect: [404],
    })
    for (const plan of removed) {
      const count = body?.plans?.find((one) => one.plan === plan)?.assignedKeys
      if (count === 0) continue
      const effect = after?.perKey
        ? `removing it leaves them at the quota's own rate. To avoid that, keep the plan until they are reassigned with "leasehold quota key ${name} KEY --plan PLAN"`
        : `${after === null ? 'deleting the quota' : 'turning off per-key'} deletes these assignments`
      const message = `plan ${plan} ${describeCount(count)}; ${effect}`
      if (strict) report(message, 'plans')
      else warn(`quota ${name}: ${message}`)
    }
  }
}

function describeCount(count: number | undefined): string {
  if (count === undefined) return 'may have assigned keys, which a server before 0.4.0 cannot count'
  return `has ${count} assigned ${count === 1 ? 'key' : 'keys'}`
}
