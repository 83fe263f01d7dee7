/**
 * A Prometheus histogram that is cheap enough to observe for every frame and flush. prom-client's own hashes the labels
 * and converts a bucket's bound to a string on each observation, which takes 12x as long. Its registry has no public
 * interface for other metric classes, so its version is pinned (test/system/repo/private-apis.test.ts).
 */
import type { Metric, Registry } from 'prom-client'

type Labels = Readonly<Record<string, string>>

/** The observations of one set of labels. */
export class Histogram {
  readonly #bounds: readonly number[]
  readonly #labels: Labels
  /** Not cumulative. The last one is for values above all bounds. */
  readonly #counts: Float64Array
  #sum = 0

  /** `bounds` are the inclusive upper bounds of the buckets, in ascending order. */
  constructor(bounds: readonly number[], labels: Labels = {}) {
    this.#bounds = bounds
    this.#labels = labels
    this.#counts = new Float64Array(bounds.length + 1)
  }

  observe(value: number): void {
    let at = 0
    while (at < this.#bounds.length && value > this.#bounds[at]!) at++
    this.#counts[at]!++
    this.#sum += value
  }

  /** The lines of a scrape, in the form that prom-client's registry prints. */
  samples(name: string): object[] {
    const labels = this.#labels
    let count = 0
    const buckets = [...this.#bounds, '+Inf'].map((le, at) => {
      count += this.#counts[at]!
      return { metricName: `${name}_bucket`, labels: { le, ...labels }, value: count }
    })
    return [
      ...buckets,
      { metricName: `${name}_sum`, labels, value: this.#sum },
      { metricName: `${name}_count`, labels, value: count },
    ]
  }
}

/** Registers one metric that consists of these histograms. */
export function registerHistograms(registry: Registry, name: string, help: string, all: readonly Histogram[]): void {
  const head = { name, help, type: 'histogram' }
  const get = () => ({ ...head, values: all.flatMap((histogram) => histogram.samples(name)) })
  registry.registerMetric({ ...head, get } as unknown as Metric)
}
