/**
 * Checks for unbounded growth: compares memory, log entries and disk usage after ten million commands with their
 * values after two million. The history is capped at 64 MiB, since it would otherwise grow by design.
 */
import { lstat, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { BENCH } from '../limits.js'
import { fill } from '../load/fill.js'
import { setupCycles } from '../raw/cycles.js'
import { openSessions } from '../raw/session.js'
import type { Figure } from '../report/report.js'
import type { Scenario } from '../scenario.js'
import type { ServerProcess } from '../system/server.js'

const EARLY_COMMANDS = 2_000_000
const LATE_COMMANDS = 10_000_000
const COMMANDS_PER_CYCLE = 2
const IN_FLIGHT = 512
const HISTORY_BYTES = 64 * 1_048_576
const MB = 1_048_576
/** Sizes fluctuate with compaction and garbage collection, so each is the median of this many samples. */
const SAMPLES = 11
const SAMPLE_EVERY_MS = 500
const GROWTH_MAX = 1.1

async function bytesIn(folder: string): Promise<number> {
  let bytes = 0
  for (const entry of await readdir(folder, { withFileTypes: true })) {
    const path = join(folder, entry.name)
    // LevelDB may delete a file during the scan.
    bytes += entry.isDirectory()
      ? await bytesIn(path)
      : await lstat(path).then(
          ({ size }) => size,
          () => 0,
        )
  }
  return bytes
}

interface Sizes {
  readonly memoryMB: number
  readonly logEntries: number
  readonly diskMB: number
}

/** Returns the totals over all members. Call it after the load has ended. */
async function measureSizes(servers: readonly ServerProcess[]): Promise<Sizes> {
  const [memory, log, disk]: [number[], number[], number[]] = [[], [], []]
  for (let sample = 0; sample < SAMPLES; sample++) {
    const rss = await Promise.all(servers.map((server) => server.rssBytes()))
    const entries = await Promise.all(servers.map((server) => server.metrics(['leasehold_log_entries'])))
    const bytes = await Promise.all(servers.map(({ dataFolder }) => bytesIn(dataFolder)))
    memory.push(rss.reduce((sum, one) => sum + one, 0) / MB)
    log.push(entries.reduce((sum, [one = Number.NaN]) => sum + one, 0))
    disk.push(bytes.reduce((sum, one) => sum + one, 0) / MB)
    await new Promise((resolve) => setTimeout(resolve, SAMPLE_EVERY_MS))
  }
  return { memoryMB: middle(memory), logEntries: middle(log), diskMB: middle(disk) }
}

const middle = (values: number[]): number => values.sort((a, b) => a - b)[values.length >> 1]!

export const endure: Scenario = {
  name: 'endure',
  about: 'memory, log and disk size after 10 million commands, compared with 2 million',
  repeats: 1,
  members: 3,
  optIn: true,
  async run(bench) {
    const cluster = await bench.startCluster(['--audit-bytes', String(HISTORY_BYTES)])
    const leader = await cluster.leader()
    const sessions = await openSessions(leader.url, BENCH.connections, 'bench-endure')
    const cycles = setupCycles(sessions, 'bench/endure')
    const runCommands = async (from: number, to: number): Promise<void> => {
      const count = Math.ceil((to - from) / COMMANDS_PER_CYCLE / bench.shrink)
      await fill(count, IN_FLIGHT, cycles)
      bench.progress(`${Math.round(to / bench.shrink)} commands done`)
    }
    try {
      await runCommands(0, EARLY_COMMANDS)
      const early = await measureSizes(cluster.servers)
      await runCommands(EARLY_COMMANDS, LATE_COMMANDS)
      const late = await measureSizes(cluster.servers)
      bench.note(
        `${bench.members} members; sizes are totals over all members. Acquire and release of distinct names, with the history capped at 64 MiB.`,
      )
      return [
        ...growthFigures('memory', 'MB', early.memoryMB, late.memoryMB),
        ...growthFigures('log entries', '', early.logEntries, late.logEntries),
        ...growthFigures('disk', 'MB', early.diskMB, late.diskMB),
      ]
    } finally {
      for (const session of sessions) session.close()
    }
  },
}

function growthFigures(what: string, unit: Figure['unit'], early: number, late: number): Figure[] {
  return [
    { name: `${what} after 2 million commands`, value: early, unit },
    { name: `${what} after 10 million commands`, value: late, unit },
    {
      name: `${what}, 10 million / 2 million`,
      value: late / early,
      unit: 'x',
      target: { sense: 'at most', times: GROWTH_MAX, of: 'absolute' },
    },
  ]
}
