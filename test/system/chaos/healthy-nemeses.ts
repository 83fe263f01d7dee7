/** The nemeses under which the cluster stays healthy, on either engine: faults of the applications, and rolling restarts. */
import {
  type ApplicationFault,
  BLOCK_BRIEFLY,
  BLOCK_LONG,
  KILL,
  PAUSE,
  SLOW_HANDSHAKE,
  TERMINATE,
} from './applications/faults.js'
import type { ChaosCluster } from './cluster.js'
import { type Nemesis, withFixedTarget } from './nemeses.js'

/** A twentieth of it is longer than the timeouts with which members and clients detect a dead connection. */
const LONG_TTL_MS = 80_000

/** Waits for nothing but `/readyz`, as an orchestrator does. */
async function restartGracefully(cluster: ChaosCluster): Promise<void> {
  for (const member of cluster.members) {
    await member.end('SIGTERM')
    member.start()
    await member.ready()
  }
}

const alone = (fault: ApplicationFault): Nemesis => ({
  ...withFixedTarget(`healthy: ${fault.name}`, [], 'several', async () => {}),
  healthy: true,
  alongside: [fault],
  injectionsMin: 2,
})

const rolling = (name: string, alongside: readonly ApplicationFault[]): Nemesis => ({
  ...withFixedTarget(`healthy: ${name}`, ['three members'], 'several', restartGracefully),
  healthy: true,
  alongside,
})

export const HEALTHY_NEMESES: readonly Nemesis[] = [
  ...[BLOCK_BRIEFLY, BLOCK_LONG, PAUSE, KILL].map(alone),
  // A Node application shuts down in another way each time.
  { ...alone(TERMINATE), injectionsMin: 4 },
  rolling('rolling restart', []),
  rolling('rolling restart, slow handshakes', [SLOW_HANDSHAKE]),
  rolling('rolling restart, blocking', [BLOCK_BRIEFLY]),
  { ...rolling('rolling restart, slower handshakes', [SLOW_HANDSHAKE]), ttlMs: 15_000 },
  { ...rolling('rolling restart, long TTL and steps', [BLOCK_BRIEFLY]), ttlMs: LONG_TTL_MS },
]
