/** Runs the lease contract against one server process on LevelDB, over WebSocket sessions. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import t from '#tap'
import { ServerProcess } from '../support/server-process.js'
import { leaseContract } from './leases.js'
import { WireTarget } from './wire.js'

async function open(): Promise<WireTarget> {
  const dataPath = await mkdtemp(join(tmpdir(), 'leasehold-contract-'))
  const server = await ServerProcess.start({ dataPath })
  return WireTarget.open([server.url], async () => {
    await server.end('SIGTERM')
    await rm(dataPath, { recursive: true, force: true })
  })
}

t.test('one real server satisfies the lease contract', async (t) => {
  await leaseContract(t, open, 32)
})
