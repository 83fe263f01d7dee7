/** Resolves the limit that applies to a key: a plan of its quota, or another quota that the key is mapped to. */
import { planOf, type QuotaSpec, type QuotaView } from '@leasehold/protocol'

/** Specs are immutable, so they can be cache keys. */
const known = new WeakMap<QuotaSpec, Map<string, QuotaSpec>>()

/** The quota with the bandwidths of the named plan. Returns `view` itself if there is no such plan. */
export function underPlan(view: QuotaView, name: string | undefined): QuotaView {
  if (name === undefined) return view
  const { spec } = view
  const plan = planOf(spec, name)
  if (plan === undefined) return view
  let specs = known.get(spec)
  if (specs === undefined) {
    specs = new Map()
    known.set(spec, specs)
  }
  let own = specs.get(name)
  if (own === undefined) {
    own = { ...spec, bandwidths: plan.bandwidths }
    specs.set(name, own)
  }
  return { ...view, spec: own }
}
