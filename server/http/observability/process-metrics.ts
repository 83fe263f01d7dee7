/**
 * CPU and memory metrics of the process, under the standard Prometheus names. They are read only during a scrape:
 * prom-client's default metrics would sample the event loop and observe the garbage collector all the time.
 */
import { Counter, Gauge, type Registry } from 'prom-client'

export function registerProcessMetrics(registry: Registry): void {
  const registers = [registry]
  const cpu: Counter = new Counter({
    name: 'process_cpu_seconds_total',
    help: 'User and system CPU time of all threads',
    registers,
    collect: () => {
      const { user, system } = process.cpuUsage()
      cpu.reset()
      cpu.inc((user + system) / 1e6)
    },
  })
  const gauges: readonly (readonly [name: string, help: string, read: () => number])[] = [
    ['process_resident_memory_bytes', 'Resident memory size', () => process.memoryUsage.rss()],
    [
      'process_start_time_seconds',
      'Start time of the process, in Unix time',
      () => Math.round(performance.timeOrigin / 1_000),
    ],
    ['nodejs_heap_size_used_bytes', 'JavaScript heap in use', () => process.memoryUsage().heapUsed],
    ['nodejs_heap_size_total_bytes', 'JavaScript heap allocated', () => process.memoryUsage().heapTotal],
  ]
  for (const [name, help, read] of gauges) {
    const gauge: Gauge = new Gauge({ name, help, registers, collect: () => gauge.set(read()) })
  }
}
