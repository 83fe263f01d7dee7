/** Data that 0.2.0 wrote (write.ts) opens intact, including its pools, per-key usage, API keys and roles. */
import { copyFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createTestCluster } from '@leasehold/client/testing'
import { decodeMap, decodeStates } from '@leasehold/protocol'
import { PUBLISH_LIMITS } from '@leasehold/server/publish'
import { encodeCurrentStates, encodeIfChanged } from '#server/publish/encoded-map.js'
import t from '#tap'
import { inProcess, scratch, serving } from '../support/process.js'
import { type Format3State, format3StateAt } from './format3-workload.js'
import {
  assertSameFormat3State,
  assertSameState,
  assertUsable,
  ReleasedData,
  withoutNewFields,
} from './released-data.js'
import { type State, stateAt } from './workload.js'

const released = new ReleasedData<State & Format3State>(3)
const { seen } = released

for (const which of ['stopped', 'killed'] as const) {
  t.test(`a server that was ${which}`, async (t) => {
    const { url } = await serving(t, released.unpack(which, scratch(t)))
    await assertSameState(t, url, seen[which])
    await assertSameFormat3State(t, url, seen[which])
    await assertUsable(t, url, seen[which])
  })
}

t.test('a restored backup', async (t) => {
  const data = join(scratch(t), 'data')
  const restored = await inProcess(['restore', released.backup, '--data', data])
  t.equal(restored.code, 0, restored.err)
  t.match(restored.out, /taken after its last history event/)
  const verify = ['backup', '--verify', released.backup]
  t.match(await inProcess(verify), { code: 0, out: /format +3\n.*\ntaken +after its last history event/ })
  t.match(await inProcess([...verify, '--record', '--url', 'http://127.0.0.1:1']), {
    code: 1,
    err: /before 0.3.0 cannot be recorded/,
  })
  const { url } = await serving(t, data)
  const { leases, quotas } = await stateAt(url)
  t.same(leases, seen.stopped.leases)
  t.same(quotas, seen.stopped.quotas)
  const { replicated } = await format3StateAt(url)
  t.same(withoutNewFields(replicated, seen.stopped.replicated), seen.stopped.replicated)
})

/** The file in which a 0.2.0 client saved the frames of a 0.2.0 member, for a pool of three workers. */
const MAP_FILE = new URL('../../released/format3/pool-map', import.meta.url)

t.test('a saved pool map', async (t) => {
  const file = join(scratch(t), 'map')
  copyFileSync(MAP_FILE, file)
  await using cluster = await createTestCluster()
  t.same(cluster.client().pool('ingest', { file }).shardOf('t').workers, [
    { id: 'w2', zone: 'a', state: 'up', meta: null },
    { id: 'w1', zone: 'b', state: 'up', meta: null },
  ])
})

t.test('a 0.2.0 client gets the same bytes as from a 0.2.0 member, even if the workers have meta', async (t) => {
  const { texts } = JSON.parse(readFileSync(MAP_FILE, 'utf8')) as { texts: [string, string, string] }
  const [mapFrame, statesFrame] = [Buffer.from(texts[1], 'base64'), Buffer.from(texts[2], 'base64')]
  const { map, digest } = decodeMap(mapFrame)
  const workers = map.workers.map((worker) => ({ ...worker, meta: 'host:80' }))
  const withMeta = { ...map, workers, spec: { ...map.spec, metaBytesMax: 16, sizedTenantsMax: 1 } }
  const encoded = encodeIfChanged(withMeta, null, PUBLISH_LIMITS)
  const states = encodeCurrentStates(encoded, { ...withMeta, clusterMs: decodeStates(statesFrame).clusterMs })
  t.same([Buffer.from(encoded.basic), Buffer.from(states.basic)], [mapFrame, statesFrame])
  t.not(decodeMap(encoded.extended).digest, digest, 'an upgraded client does not keep the saved map')
})
