/** An in-memory member: the real state machine, log, store and replica, optionally served over HTTP. */
import { createHttp, type HttpOptions } from '@leasehold/server/http'
import { RaftLog } from '@leasehold/server/log'
import { bootstrapEntry, Machine, type MachineLimits } from '@leasehold/server/machine'
import type { Clock, Telemetry } from '@leasehold/server/ports'
import type { Replica } from '@leasehold/server/replica'
import { bootstrapDirectory, MemoryDisk } from '@leasehold/server/storage'
import { assembleReplica } from './memory-member.js'
import { RecordingTelemetry, realClock, realRandom } from './real.js'

export interface ReplicaSetup {
  readonly clock?: Clock
  readonly telemetry?: Telemetry
  readonly machine?: Partial<MachineLimits>
  /** Bootstraps a one-member cluster, which uses the newest format. By default there are no members and format 1. */
  readonly bootstrapped?: boolean
  readonly holdFormat?: number
}

/** Starts a member without peers on a new disk, in real time, and resolves once it is serving. */
export async function memoryReplica({ machine, bootstrapped, ...settings }: ReplicaSetup = {}): Promise<Replica> {
  const fatal = (error: Error): void => {
    throw error
  }
  const ports = { memberId: 'm1', disk: new MemoryDisk(), clock: realClock, random: realRandom, fatal }
  const parts = { ...ports, telemetry: new RecordingTelemetry(), freshMachine: () => new Machine(machine), ...settings }
  const identity = { clusterId: 'c0ffee', memberId: 'm1', directoryId: 'd1' }
  const alone = { voters: ['m1@d1'], outgoing: [], learners: [], addresses: { 'm1@d1': '127.0.0.1:7421' } }
  await bootstrapDirectory(ports.disk, identity, bootstrapped ? bootstrapEntry(alone) : null)
  const replica = await assembleReplica(parts, (store) => new RaftLog({ ...parts, store, transport: null }))
  await replica.start()
  return replica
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
    Pick<HttpOptions, 'replica' | 'limits' | 'quotas' | 'port' | 'auth' | 'peers' | 'askPeers' | 'loadConsole' | 'info'>
  > = {},
): Promise<Served> {
  const telemetry = new RecordingTelemetry()
  const replica = setup.replica ?? (await memoryReplica({ telemetry }))
  const app = await createHttp({
    ...setup,
    replica,
    clock: realClock,
    random: realRandom,
    telemetry,
    info: setup.info ?? { version: '0.0.0' },
    limits: { drainMs: 500, graceMs: 100, ...setup.limits },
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
