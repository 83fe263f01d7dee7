/** Data that a release wrote (write.ts) opens intact, and remains usable. data.long.ts has the other cases. */
import { copyFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createTestCluster } from '@leasehold/client/testing'
import { decodeMap, decodeStates } from '@leasehold/protocol'
import { PUBLISH_LIMITS } from '@leasehold/server/publish'
import { encodeCurrentStates, encodeIfChanged } from '#server/pool/publish/encoded-map.js'
import t from '#tap'
import { scratch } from '../../support/process.js'
import { assertOpens } from './released-data.js'
import { RELEASES } from './releases.js'

const { version, format } = RELEASES.at(-1)!
t.test(`${version}: a server that was killed`, (t) => assertOpens(t, format, 'killed'))

/** The file in which a 0.2.0 client saved the frames of a 0.2.0 member, for a pool of three workers. */
const MAP_FILE = new URL('../../../system/released/format3/pool-map', import.meta.url)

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
