/** One caller sends far more requests at once than its limit allows, to a healthy cluster. */

import type { Reply } from '../drivers/driver.js'
import { EVERY_KIND, MIDDLEWARE } from '../entry-points.js'
import {
  byKind,
  COST,
  FEATURES,
  type Feature,
  forEach,
  KINDS,
  type QuotaScenario,
  startAll,
  TOKENS,
} from '../limited-api.js'

const LIMIT = TOKENS / COST
const count = (replies: readonly Reply[], wanted: number) => replies.filter(({ status }) => status === wanted).length

/** The first request to a shared quota has taken one of its tokens, which leaves too few for the tenth. */
const servedBy = (feature: Feature) => ({
  ...forEach(KINDS[feature], { served: LIMIT }),
  ...(feature === 'rate' && { sharedRate: { served: LIMIT - 1 } }),
})

const burst = (feature: Feature, requests: number, failsOpen: boolean): QuotaScenario => ({
  name: `${feature}: a limit that fails ${failsOpen ? 'open' : 'closed'} holds in a burst of ${requests}`,
  feature,
  event: 'burst',
  moment: 'start',
  entryPoints: failsOpen ? [...MIDDLEWARE, 'fetch', 'check', 'envoy'] : EVERY_KIND,
  soak: true,
  async run(driver, test) {
    const guide = { spec: { whenUnavailable: 'allow' }, limit: { timeoutMs: 250, whenUnavailable: 'allow' } } as const
    const apis = await startAll(driver, test, KINDS[feature], failsOpen ? guide : {})
    return byKind(apis, async (api) => {
      const replies = await api.sendAll(Array(requests).fill({}))
      const served = count(replies, 200)
      const problems = [
        ...(served + count(replies, 429) === requests ? [] : [`${count(replies, 429)} denied`]),
        ...(api.kind === 'sharedRate' || (await api.billed()) === served ? [] : [`${await api.billed()} billed`]),
      ]
      return { served: problems.length === 0 ? served : `${served}, with ${problems.join(' and ')}` }
    })
  },
  expected: servedBy(feature),
})

export const burstScenarios = FEATURES.flatMap((feature) => [burst(feature, 300, false), burst(feature, 300, true)])
