/** A quota as whoever names one of its plans sees it: with the bandwidths of that plan. */
import { planOf, type QuotaSpec, type QuotaView } from '@leasehold/protocol'

/** A specification never changes: another one takes its place. */
const known = new WeakMap<QuotaSpec, Map<string, QuotaSpec>>()

/** The quota itself where no plan is named, or there is none of that name any more. */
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
