/**
 * Runs the repeats of one scenario. Each repeat gets fresh servers and a baseline measured before and after it, and
 * closes everything that it opened, even on failure.
 */

import { RawLimits } from './measure/baseline.js'
import { type Repeat, type ScenarioReport, scenarioReport } from './report/report.js'
import type { Picture } from './report/svg-chart.js'
import type { Scenario } from './scenario.js'
import { Cluster } from './system/cluster.js'
import type { Network } from './system/network.js'

export interface RunOptions {
  readonly seconds: number
  /** Undefined for the scenario's default. */
  readonly repeats: number | undefined
  readonly shrink: number
  /** Undefined for the scenario's default. */
  readonly members: number | undefined
  /** The network in whose hub namespace this process runs, if any. */
  readonly network: Network | null
  readonly profile: string | undefined
  /** Samples per baseline measurement. */
  readonly rawSamples: number
  readonly say: (text: string) => void
}

/** The notes and charts of a scenario, collected over all repeats. */
interface Shown {
  readonly notes: Set<string>
  readonly pictures: Map<string, Picture>
}

async function runOnce(scenario: Scenario, options: RunOptions, parent: string, shown: Shown): Promise<Repeat> {
  const clusters: Cluster[] = []
  const members = options.members ?? scenario.members ?? 1
  const network = scenario.network === true && members > 1 ? options.network : null
  const startCluster = async (flags: readonly string[] = [], inspect = false) => {
    const cluster = await Cluster.start({ parent, profile: options.profile, members, network, flags, inspect })
    clusters.push(cluster)
    return cluster
  }
  const raw = await RawLimits.open(parent)
  try {
    await raw.measure(options.rawSamples)
    const figures = await scenario.run({
      seconds: options.seconds,
      shrink: options.shrink,
      measureRaw: () => raw.measure(options.rawSamples),
      members,
      network,
      parent,
      startCluster,
      startServer: async () => (await startCluster()).leader(),
      note: (text) => void shown.notes.add(text),
      draw: (picture) => void shown.pictures.set(picture.title, picture),
      say: (text) => options.say(`${scenario.name}: ${text}`),
    })
    await raw.measure(options.rawSamples)
    return { raw: raw.take(), figures }
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.close()))
    await raw.close()
  }
}

/** `parent` is the directory for the servers' data and the baseline's LevelDB. */
export async function runScenario(scenario: Scenario, options: RunOptions, parent: string): Promise<ScenarioReport> {
  const repeats: Repeat[] = []
  const shown: Shown = { notes: new Set(), pictures: new Map() }
  const count = options.repeats ?? scenario.repeats
  for (let i = 0; i < count; i++) repeats.push(await runOnce(scenario, options, parent, shown))
  const { name, about } = scenario
  const [notes, pictures] = [[...shown.notes], [...shown.pictures.values()]]
  return scenarioReport({ scenario: name, about, seconds: options.seconds, notes, pictures }, repeats)
}
