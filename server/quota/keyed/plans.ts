/** Resolves the limit that applies to a key: a plan of its quota, or another quota that the key is mapped to. */
import { planOf, type QuotaSpec, type QuotaView } from '@leasehold/protocol'

/** Specs are immutable, so they can be cache keys. */
const planSpecCache = new WeakMap<QuotaSpec, Map<string, QuotaSpec>>()

/** The quota with the bandwidths of the named plan. Returns `view` itself if there is no such plan. */
export function withPlan(view: QuotaView, name: string | undefined): QuotaView {
  if (name === undefined) return view
  const { spec } = view
  const plan = planOf(spec, name)
  if (plan === undefined) return view
  let specs = planSpecCache.get(spec)
  if (specs === undefined) {
    specs = new Map()
    planSpecCache.set(spec, specs)
  }
  let planSpec = specs.get(name)
  if (planSpec === undefined) {
    planSpec = { ...spec, bandwidths: plan.bandwidths }
    specs.set(name, planSpec)
  }
  return { ...view, spec: planSpec }
}
