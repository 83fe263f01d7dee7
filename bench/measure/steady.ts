/** The rules that decide when a load is warm, and when its rounds agree. They are the same for every service. */
import { median } from './latency.js'

export const WARM_UP = {
  windowsMin: 6,
  windowsMax: 40,
  /** A smaller fall in CPU time per operation counts as flat. */
  fallMax: 0.05,
} as const

export const ROUNDS = {
  /** How many consecutive rounds make a figure. */
  counted: 5,
  /** Rounds are added until each load has that many that agree, up to this total. */
  max: 25,
  spreadMax: 0.25,
} as const

const mean = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0) / values.length

/**
 * `cpuUs` is the CPU time per operation in each window so far. It is flat if the last third of the windows is hardly
 * cheaper than the third before. Thirds grow with the warm-up, so a slow but steady fall, like a JVM's, is noticed.
 */
export function warmUpState(cpuUs: readonly number[]): 'warming' | 'flat' | 'out of time' {
  if (cpuUs.length < WARM_UP.windowsMin) return 'warming'
  const third = Math.floor(cpuUs.length / 3)
  const [before, last] = [mean(cpuUs.slice(-2 * third, -third)), mean(cpuUs.slice(-third))]
  if (last >= (1 - WARM_UP.fallMax) * before) return 'flat'
  return cpuUs.length < WARM_UP.windowsMax ? 'warming' : 'out of time'
}

/**
 * The range of the rounds as a fraction of their median. The best and the worst round are ignored: one garbage
 * collection or slow sync spoils a round without moving the median.
 */
export function spread(rounds: readonly number[]): number {
  const middle = rounds.toSorted((a, b) => a - b).slice(1, -1)
  const range = middle.at(-1)! - middle[0]!
  return range === 0 ? 0 : range / median(middle)
}

export const roundsAgree = (rounds: readonly number[]): boolean => spread(rounds) <= ROUNDS.spreadMax

/** The latest consecutive rounds that agree, or null. Rounds that were added for another load cannot undo an agreement. */
export function agreeingRounds<Round>(rounds: readonly Round[], figureOf: (round: Round) => number): Round[] | null {
  for (let end = rounds.length; end >= ROUNDS.counted; end--) {
    const counted = rounds.slice(end - ROUNDS.counted, end)
    if (roundsAgree(counted.map(figureOf))) return counted
  }
  return null
}
