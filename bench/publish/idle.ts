/** Checks that nothing else is using the machine. The load average cannot: it still includes the previous scenario. */
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'

export const BUSY_CORES = 0.2
const SAMPLE_MS = 1_000
/** The kernel may still be writing out a scenario's files, so a busy machine gets this long to settle. */
const SAMPLES_MAX = 60
const MS_PER_TICK = 10

/** The CPU time in the text of /proc/stat that was not idle. It includes time that the hypervisor gave to others. */
export function busyMs(stat: string): number {
  const [user, nice, system, _idle, _iowait, irq, softirq, steal] = stat.split(/\s+/, 9).slice(1).map(Number)
  return (user! + nice! + system! + irq! + softirq! + steal!) * MS_PER_TICK
}

/** Measures the cores in use. Call it only while the benchmark runs nothing, so that all use is by other processes. */
export async function sampleBusyCores(): Promise<number> {
  const read = (): number => busyMs(readFileSync('/proc/stat', 'utf8'))
  const [beforeMs, startMs] = [read(), performance.now()]
  await sleep(SAMPLE_MS)
  return (read() - beforeMs) / (performance.now() - startMs)
}

/** Samples until the machine is idle, or for about a minute. Returns the last sample. */
export async function waitForIdle(sample: () => Promise<number> = sampleBusyCores): Promise<number> {
  for (let count = 1; ; count++) {
    const cores = await sample()
    if (cores <= BUSY_CORES || count === SAMPLES_MAX) return cores
  }
}
