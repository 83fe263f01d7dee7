/**
 * Measures the CPU time of the server and the driver during one load. Unlike throughput, it barely depends on other
 * activity on the machine, so it shows the bottleneck even on shared cores.
 */
import type { LoadResult } from '../load/driver.js'
import type { Figure } from '../report/report.js'
import type { ServerProcess } from '../system/server.js'

export interface CpuCost {
  readonly load: LoadResult
  readonly serverUs: number
  readonly driverUs: number
}

/** Runs the load, and divides each side's CPU time by the units that finished, including the warm-up. */
export async function measureCpu(server: ServerProcess, run: () => Promise<LoadResult>): Promise<CpuCost> {
  const own = process.cpuUsage()
  const beforeMs = await server.cpuMs()
  const load = await run()
  const spent = process.cpuUsage(own)
  const serverMs = (await server.cpuMs()) - beforeMs
  const units = Math.max(1, load.ended)
  return { load, serverUs: (serverMs * 1_000) / units, driverUs: (spent.user + spent.system) / units }
}

export function costFigures({ serverUs, driverUs }: CpuCost, what: string): Figure[] {
  return [
    { name: `server CPU time per ${what}`, value: serverUs, unit: 'us' },
    { name: `driver CPU time per ${what}`, value: driverUs, unit: 'us' },
  ]
}
