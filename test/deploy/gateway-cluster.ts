/** Runs members with gateway ports, as real processes. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Test } from 'tap'
import { freePorts } from '#bench/system/ports.js'
import { send } from '../gateway/send.js'
import { inProcess, scratch, startLeasehold } from '../support/process.js'
import { eventually } from './shipped-file.js'

export const SECRET = 's'.repeat(32)
/** The address of a load balancer in front of the gateways. */
export const BALANCER = '127.0.0.50'

/** Resolves once all members are ready. They are killed when the test ends. */
export async function startCluster(t: Test, size: number) {
  const folder = scratch(t)
  const ports = await freePorts(3 * size)
  const all = Array.from({ length: size }, (_, at) => at)
  writeFileSync(join(folder, 'secret'), SECRET)
  const start = (at: number) =>
    startLeasehold(['serve', '--name', `n${at + 1}`, '--data', join(folder, `n${at + 1}`)], {
      LEASEHOLD_LISTEN: `127.0.0.1:${ports[at]}`,
      ...(size > 1 && { LEASEHOLD_CLUSTER: all.map((n) => `n${n + 1}=127.0.0.1:${ports[size + n]}`).join(',') }),
      LEASEHOLD_GATEWAY_LISTEN: `127.0.0.1:${ports[2 * size + at]}`,
      LEASEHOLD_GATEWAY_SECRET_FILE: join(folder, 'secret'),
      LEASEHOLD_TRUSTED_PROXIES: `127.0.0.1,${BALANCER}`,
    })
  const members = all.map(start)
  const stop = (at: number, signal: NodeJS.Signals) => {
    members[at]!.child.kill(signal)
    return members[at]!.done
  }
  const ready = (at: number) => eventually(async () => (await send(ports[at]!, '/readyz')).status === 200)
  /** Waits only for `/readyz`. Resolves with the exit code of the old process. */
  const restart = async (at: number) => {
    const { code } = await stop(at, 'SIGTERM')
    members[at] = start(at)
    await ready(at)
    return code
  }
  t.teardown(() => Promise.all(all.map((at) => stop(at, 'SIGKILL'))))
  for (const at of all) await ready(at)
  const cli = (...args: string[]) => inProcess(args, { LEASEHOLD_URL: `http://127.0.0.1:${ports[0]}` })
  const leader = async () => Number(JSON.parse((await send(ports[0]!, '/v1/cluster')).body).leader.slice(1)) - 1
  return { memberPorts: ports.slice(2 * size), stop, restart, cli, leader }
}
