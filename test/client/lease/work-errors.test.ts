/** `lead`, `partitions` and `serve` agree on which errors are only the shutdown, and on how they call `onError`. */
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Client } from '@leasehold/client'
import t from '#tap'
import { startServing } from '../../support/memory-cluster.js'
import { claim, failure } from '../support/assertions.js'

type Options = { readonly signal?: AbortSignal; readonly onError: (error: unknown) => void }
type Loop = (client: Client, options: Options, work: (signal: AbortSignal) => Promise<never>) => Promise<void>

const LOOPS: Record<string, Loop> = {
  lead: (client, options, work) => client.lead('n', options, (_, signal) => work(signal)),
  partitions: (client, options, work) =>
    client.partitions('n', { ...options, count: 1 }, (_, __, signal) => work(signal)),
  serve: async (client, options, work) => {
    await client.setPool('p')
    await client.pool('p').serve('w', (_, signal) => work(signal), options)
  },
}

const untilAborted = (errorOf: (signal: AbortSignal) => unknown) => async (signal: AbortSignal) => {
  await once(signal, 'abort')
  throw await errorOf(signal)
}
const wrapped = (cause: unknown): Error => new Error('the query failed', { cause })

for (const [name, start] of Object.entries(LOOPS)) {
  claim(`${name} ignores an error that its signal caused, and no other`, async (t, cluster) => {
    const client = cluster.client()
    const own = wrapped(null)
    own.cause = own
    const errors: Record<string, (signal: AbortSignal) => unknown> = {
      'the reason': ({ reason }) => reason,
      "a timer's error": (signal) => failure(sleep(1, null, { signal })),
      "a call's error": (signal) => failure(client.get('n', { signal })),
      'a wrapped reason': ({ reason }) => wrapped(wrapped(reason)),
      own: () => own,
    }
    for (const [kind, errorOf] of Object.entries(errors)) {
      const [stop, seen] = [new AbortController(), [] as unknown[]]
      const loop = start(client, { signal: stop.signal, onError: (error) => seen.push(error) }, untilAborted(errorOf))
      await cluster.advance(2_000)
      stop.abort()
      await cluster.until(loop.catch((error) => (name === 'lead' ? t.equal(error.code, 'ABORTED') : seen.push(error))))
      t.same(seen, kind === 'own' ? [own] : [], kind)
    }
  })

  // The work outlasts its lease, which each loop reports.
  const expiring = untilAborted(({ reason }) => reason)
  const thrown = new Error('the logger failed')

  claim(`${name} rejects if an async onError does`, async (t, cluster) => {
    const loop = start(cluster.client(), { onError: () => Promise.reject(thrown) }, expiring)
    t.equal(await cluster.until(failure(loop)), thrown)
  })

  t.test(`${name} does not wait for onError, and logs its failure after the end`, async (t) => {
    const [cluster, stop] = [await startServing(t, 1), new AbortController()]
    const onError = async (): Promise<never> => {
      stop.abort()
      await loop
      throw thrown
    }
    const loop = start(cluster.client(), { signal: stop.signal, onError }, expiring).catch(() => {})
    await cluster.until(loop)
    await cluster.advance(1)
    t.equal(cluster.clientWarnings.at(-1), 'onError failed after its loop had ended: Error: the logger failed')
  })
}
