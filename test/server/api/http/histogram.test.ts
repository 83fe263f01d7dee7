import { Histogram as PromHistogram, Registry } from 'prom-client'
import { Histogram, registerHistograms } from '#server/api/http/observability/histogram.js'
import t from '#tap'

t.test("histograms print the same text as prom-client's, with and without labels", async (t) => {
  const [ours, theirs] = [new Registry(), new Registry()]
  const buckets = [0.00025, 1, 5]
  const [apply, plain] = [new Histogram(buckets, { stage: 'apply' }), new Histogram(buckets)]
  registerHistograms(ours, 'staged', 'By stage', [apply, new Histogram(buckets, { stage: 'unused' })])
  registerHistograms(ours, 'plain', 'Without labels', [plain])
  const common = { buckets, registers: [theirs] }
  const theirStaged = new PromHistogram({ ...common, name: 'staged', help: 'By stage', labelNames: ['stage'] })
  const theirPlain = new PromHistogram({ ...common, name: 'plain', help: 'Without labels' })
  for (const stage of ['apply', 'unused']) theirStaged.zero({ stage })
  for (const value of [0, 0.00025, 0.0003, 1, 1, 5, 5.5]) {
    for (const histogram of [apply, plain, theirPlain]) histogram.observe(value)
    theirStaged.observe({ stage: 'apply' }, value)
  }
  t.equal(await ours.metrics(), await theirs.metrics())
})
