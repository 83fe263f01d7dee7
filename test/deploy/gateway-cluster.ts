/** Runs members with gateway ports, as real processes. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { freePorts } from '#bench/system/ports.js'
import { inProcess } from '../support/process.js'
import { ProcessCluster } from '../support/process-cluster.js'

export const SECRET = 's'.repeat(32)
/** The address of a load balancer in front of the gateways. */
export const BALANCER = '127.0.0.50'

/** Resolves once all members are ready. They are killed when the test ends. */
export async function startCluster(t: Test, ...names: [string, ...string[]]) {
  const memberPorts = await freePorts(names.length)
  const env = (name: string) => ({
    LEASEHOLD_GATEWAY_LISTEN: `127.0.0.1:${memberPorts[names.indexOf(name)]}`,
    LEASEHOLD_GATEWAY_SECRET_FILE: join(cluster.folder, 'secret'),
    LEASEHOLD_TRUSTED_PROXIES: `127.0.0.1,${BALANCER}`,
  })
  const cluster: ProcessCluster = new ProcessCluster(t, { env })
  writeFileSync(join(cluster.folder, 'secret'), SECRET)
  await cluster.plan(...names)
  for (const name of names) names.length > 1 ? cluster.start(name) : cluster.startAlone(name)
  await cluster.settled(...names)
  const cli = (...args: string[]) => inProcess(args, { LEASEHOLD_URL: cluster.url(names[0]) })
  return { cluster, memberPorts, cli }
}
