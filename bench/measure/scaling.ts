/**
 * Turns the rounds of the `scale` scenario into figures. A ratio shows how Leasehold scales only if the members' CPU was
 * the bottleneck, so every condition for that is a figure with a target.
 */
import type { Figure, Target } from '../report/report.js'
import { median } from './latency.js'

/** One round of one load on one configuration. CPU use is in cores, averaged over the round. */
export interface ScalingRound {
  readonly succeededPerS: number
  readonly succeeded: number
  readonly failed: number
  /** For each cluster under load, the CPU use of each member. */
  readonly memberCores: readonly (readonly number[])[]
  readonly etcdCores: number
  readonly driverCores: number
  readonly leaderChanges: number
  /** The longest event loop stall of any member. It includes the time that the member was throttled. */
  readonly stallMs: number
}

export interface CpuBudget {
  readonly coresPerMember: number
  readonly machineCores: number
}

const atMost = (times: number): Target => ({ sense: 'at most', times, of: 'absolute' })
const atLeast = (times: number): Target => ({ sense: 'at least', times, of: 'absolute' })
const sum = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0)

/** The list, starting at position `by` and wrapping around. */
export function rotated<T>(items: readonly T[], by: number): T[] {
  return items.map((_, i) => items[(i + by) % items.length]!)
}

/** Each round is divided by the same round of `base`, which ran next to it, so that a slow minute affects both alike. */
export function throughputFigures(rounds: readonly ScalingRound[], base: readonly ScalingRound[]): Figure[] {
  const ratios = rounds.map(({ succeededPerS }, i) => succeededPerS / base[i]!.succeededPerS)
  return [
    { name: 'throughput', value: median(rounds.map(({ succeededPerS }) => succeededPerS)), unit: '/s' },
    { name: 'ratio', value: median(ratios), unit: 'x' },
    { name: 'lowest ratio', value: Math.min(...ratios), unit: 'x' },
    { name: 'highest ratio', value: Math.max(...ratios), unit: 'x' },
  ]
}

/** The name of a member's CPU figure. `at` counts from 0 through the members of all clusters. */
const memberFigure = (at: number): string => `member ${at + 1}, share of its CPU limit`

/** Who used the CPU, averaged over the rounds. Leadership can move, so a cluster's members are listed busiest first. */
export function bottleneckFigures(rounds: readonly ScalingRound[], budget: CpuBudget): Figure[] {
  const mean = (of: (round: ScalingRound) => number): number => sum(rounds.map(of)) / rounds.length
  const clusters = rounds[0]!.memberCores.map((members, cluster) =>
    members.map((_, rank) => mean(({ memberCores }) => memberCores[cluster]!.toSorted((a, b) => b - a)[rank]!)),
  )
  const ofLimit = (cores: number): number => (100 * cores) / budget.coresPerMember
  const members = clusters.flat()
  const etcd = mean(({ etcdCores }) => etcdCores)
  const driver = mean(({ driverCores }) => driverCores)
  // A cluster is saturated once one member is: the others then wait for it.
  const saturation = ofLimit(Math.min(...clusters.map(([busiest]) => busiest!)))
  const machine = (100 * (sum(members) + etcd + driver)) / budget.machineCores
  return [
    ...members.map((cores, at): Figure => ({ name: memberFigure(at), value: ofLimit(cores), unit: '%' })),
    { name: 'saturation of the least busy cluster', value: saturation, unit: '%', target: atLeast(90) },
    { name: 'highest share of a CPU limit', value: ofLimit(Math.max(...members)), unit: '%', target: atMost(110) },
    { name: 'etcd, share of a core', value: 100 * etcd, unit: '%' },
    { name: 'driver, share of a core', value: 100 * driver, unit: '%', target: atMost(80) },
    { name: 'share of all cores in use', value: machine, unit: '%', target: atMost(85) },
  ]
}

/** Rejections and elections use CPU and time, and throttling can cause both. */
export function failureFigures(rounds: readonly ScalingRound[]): Figure[] {
  const total = (field: 'succeeded' | 'failed' | 'leaderChanges'): number => sum(rounds.map((round) => round[field]))
  const failed = total('failed')
  const failedPercent = (100 * failed) / (failed + total('succeeded'))
  return [
    { name: 'failed operations', value: failed, unit: '' },
    { name: 'share of failed operations', value: failedPercent, unit: '%', target: atMost(1) },
    { name: 'leader changes', value: total('leaderChanges'), unit: '', target: atMost(0) },
    { name: 'longest stall', value: Math.max(...rounds.map(({ stallMs }) => stallMs)), unit: 'ms' },
  ]
}

/** A member that is still cold gets cheaper from round to round, and three members warm up later than one. */
export function costFigures(rounds: readonly ScalingRound[]): Figure[] {
  const costUs = (some: readonly ScalingRound[]): number =>
    (1e6 * sum(some.flatMap(({ memberCores }) => memberCores.flat()))) / sum(some.map((one) => one.succeededPerS))
  const half = Math.floor(rounds.length / 2)
  const fall = 100 * (1 - costUs(rounds.slice(-half)) / costUs(rounds.slice(0, half)))
  return [
    { name: "members' CPU time per operation", value: costUs(rounds), unit: 'us' },
    { name: 'fall in CPU time per operation', value: fall, unit: '%', target: atMost(20) },
  ]
}
