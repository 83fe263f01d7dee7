/** Runs the tracing guide's file in a service that registers the OpenTelemetry SDK after loading it. */
import t from '#tap'
import { ProcessCluster } from '../../support/process-cluster.js'
import { sourceOf, startProgram } from './programs.js'
import { exitOf } from './recipes.js'

const SERVICE = `
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node'
import { createClient } from 'leasehold'

const exporter = new InMemorySpanExporter()
const provider = new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] })
provider.register()

const client = createClient()
await client.setQuota('mail', { bandwidths: ['10/s'] })
await trace.getTracer('shop').startActiveSpan('checkout', async (span) => {
  await client.quota('mail').take()
  await client.withLease('report', { renewFor: '1m' }, () => client.tryAcquire('report'))
  span.end()
})
await client.close()

await provider.forceFlush()
const spans = exporter.getFinishedSpans()
for (const { name, parentSpanContext, attributes } of spans) {
  const parent = spans.find((span) => span.spanContext().spanId === parentSpanContext?.spanId)
  if (parent) console.log(parent.name, '>', name, attributes['leasehold.outcome'])
}`

t.test("each take and acquire is a child of the caller's span", async (t) => {
  const cluster = new ProcessCluster(t)
  const LEASEHOLD_URL = cluster.url(await cluster.serve('n1'))
  const service = startProgram(t, 'js', sourceOf('examples/tracing.md', 'js') + SERVICE, { LEASEHOLD_URL })
  t.equal(await exitOf(service), 0)
  t.equal(service.output(), 'checkout > take ok\ncheckout > acquire ok\ncheckout > acquire LEASE_HELD\n')
})
