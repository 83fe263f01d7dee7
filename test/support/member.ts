/** An in-memory member: the real state machine, log, store and replica, optionally served over HTTP. */
import { createHttp, type HttpOptions } from '@leasehold/server/http'
import { RaftLog } from '@leasehold/server/log'
import { bootstrapEntry, Machine, type MachineLimits } from '@leasehold/server/machine'
import type { Clock, Telemetry } from '@leasehold/server/ports'
import { createReplica, type Replica } from '@leasehold/server/replica'
import { bootstrapDirectory, MemoryDisk, openStore } from '@leasehold/server/storage'
import { RecordingTelemetry, realClock, realRandom } from './real.js'

export interface ReplicaSetup {
  readonly clock?: Clock
  readonly telemetry?: Telemetry
  readonly disk?: MemoryDisk
  readonly machine?: Partial<MachineLimits>
  /** Bootstraps a one-member cluster, which uses the newest format. By default there are no members and format 1. */
  readonly bootstrapped?: boolean
  readonly holdFormat?: number
}

/** Bootstraps a new disk unless one is given, and resolves once the replica is serving. */
export async function memoryReplica(setup: ReplicaSetup = {}): Promise<Replica> {
  const { clock = realClock, telemetry = new RecordingTelemetry() } = setup
  const disk = setup.disk ?? new MemoryDisk()
  const memberId = 'm1'
  const fatal = (error: Error): void => {
    throw error
  }
  const identity = { clusterId: 'c0ffee', memberId, directoryId: 'd1' }
  const alone = { voters: ['m1@d1'], outgoing: [], learners: [], addresses: { 'm1@d1': '127.0.0.1:7421' } }
  if (setup.disk === undefined)
    await bootstrapDirectory(disk, identity, setup.bootstrapped ? bootstrapEntry(alone) : null)
  const machine = new Machine(setup.machine)
  const store = await openStore(disk, { tables: machine.tables, fatal, memberId })
  const random = realRandom
  const log = new RaftLog({ store, transport: null, clock, random, telemetry, fatal })
  const hold = setup.holdFormat !== undefined && { holdFormat: setup.holdFormat }
  return createReplica({ log, store, machine, clock, random, telemetry, memberId, fatal, ...hold })
}

export interface Served {
  readonly app: Awaited<ReturnType<typeof createHttp>>
  readonly replica: Replica
  readonly telemetry: RecordingTelemetry
  readonly url: string
  readonly port: number
  close(): Promise<void>
}

/** Listens on a free port of 127.0.0.1. Uses an in-memory replica unless one is given. */
export async function serve(
  setup: Partial<
    Pick<HttpOptions, 'replica' | 'limits' | 'quotas' | 'port' | 'auth' | 'peers' | 'askPeers' | 'loadConsole'>
  > = {},
): Promise<Served> {
  const telemetry = new RecordingTelemetry()
  const replica = setup.replica ?? (await memoryReplica({ telemetry }))
  const app = await createHttp({
    replica,
    clock: realClock,
    random: realRandom,
    telemetry,
    info: { version: '0.0.0' },
    limits: { drainMs: 500, graceMs: 100, ...setup.limits },
    ...(setup.quotas !== undefined && { quotas: setup.quotas }),
    ...(setup.peers !== undefined && { peers: setup.peers }),
    ...(setup.askPeers !== undefined && { askPeers: setup.askPeers }),
    ...(setup.loadConsole !== undefined && { loadConsole: setup.loadConsole }),
    ...(setup.port !== undefined && { port: setup.port }),
    ...(setup.auth !== undefined && { auth: setup.auth }),
  })
  const url = await app.listen({ host: '127.0.0.1', port: 0 })
  return {
    app,
    replica,
    telemetry,
    url,
    port: Number(new URL(url).port),
    async close() {
      await app.close()
      await replica.close()
    },
  }
}
