/**
 * The simulator's command line:
 *
 *   npm run sim -- [--seeds N] [--from S] [--minutes M] [--lanes THREADS] [--once] [--stop] [--sizes 1,3,5]
 *   npm run sim -- --seed S [--history FILE]
 *
 * Runs N seeds, or as many as fit in M minutes. Each seed runs twice to check determinism, unless --once is given.
 * --stop ends the run at the first failure. A failure prints the violation, the latest events and a replay command.
 * The last line is `N passed, M failed`. --history writes the input for `npm run check-history -- --model lease FILE`.
 */
import { writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { parseArgs } from 'node:util'
import { type PlayOptions, report, SIZES, Summary } from './seeds.js'
import type { Outcome } from './simulation.js'
import { Lane } from './worker-pool.js'

const SHOWN_MAX = 10
const LANES_MAX = 64
const PROGRESS_MS = 60_000
/** Exit code after SIGINT. */
const INTERRUPTED = 130

interface Order extends PlayOptions {
  readonly seeds: number
  readonly from: number
  readonly minutes: number
  readonly lanes: number
  /** Start no more seeds after a failure. */
  readonly stop: boolean
  /** Output file for the client history. */
  readonly file: string | null
}

function orderOf(args: readonly string[]): Order | null {
  const { values } = parseArgs({
    args: [...args],
    options: {
      seeds: { type: 'string' },
      from: { type: 'string', default: '1' },
      seed: { type: 'string' },
      history: { type: 'string' },
      minutes: { type: 'string' },
      lanes: { type: 'string', default: String(Math.min(2, availableParallelism())) },
      once: { type: 'boolean', default: false },
      stop: { type: 'boolean', default: false },
      sizes: { type: 'string', default: SIZES.join() },
    },
  })
  const minutes = values.minutes === undefined ? Number.POSITIVE_INFINITY : Number(values.minutes)
  const one = values.seed !== undefined
  const seeds = one ? 1 : values.seeds !== undefined ? Number(values.seeds) : Number.isFinite(minutes) ? 2 ** 31 : 100
  const [from, lanes] = [Number(values.seed ?? values.from), Number(values.lanes)]
  const sizes = values.sizes.split(',').map(Number)
  const whole = [seeds, from, lanes, ...sizes].every((n) => Number.isInteger(n) && n > 0)
  const { once, stop } = values
  const file = values.history ?? null
  const history = file !== null
  if (!whole || !(minutes > 0) || lanes > LANES_MAX || (history && !one)) return null
  return { seeds, from, minutes, lanes, sizes, twice: !once, stop, history, file }
}

/** Runs all seeds on a pool of threads, until done or interrupted. */
function playAll(
  { seeds, from, minutes, lanes, sizes, twice, stop, history = false }: Order,
  played: (outcome: Outcome) => void,
  interrupted: AbortSignal,
): Promise<void> {
  const options: PlayOptions = { sizes, twice, history }
  const untilMs = performance.now() + minutes * 60_000
  let last = from + seeds
  let next = from
  const play = async (): Promise<void> => {
    const lane = new Lane()
    interrupted.addEventListener('abort', () => lane.end())
    try {
      while (next < last && performance.now() < untilMs) {
        const outcome = await lane.play(next++, options)
        if (outcome === null) return
        played(outcome)
        if (stop && outcome.breach !== null) last = next
      }
    } finally {
      await lane.end()
    }
  }
  return Promise.all(Array.from({ length: Math.min(lanes, seeds) }, play)).then(() => {})
}

async function main(): Promise<number> {
  const order = orderOf(process.argv.slice(2))
  if (order === null) {
    console.error(
      '--seeds, --from, --lanes and --sizes take positive integers (at most 64 lanes), --minutes takes a positive number, and --history requires --seed',
    )
    return 2
  }
  const startMs = performance.now()
  const summary = new Summary()
  const interrupt = new AbortController()
  process.once('SIGINT', () => interrupt.abort())
  const progress = setInterval(
    () => console.log(`${summary.passed} passed, ${summary.failed} failed so far`),
    PROGRESS_MS,
  )
  const played = (outcome: Outcome): void => {
    summary.add(outcome)
    if (order.file !== null) writeFileSync(order.file, outcome.history)
    if (outcome.breach !== null && summary.failed <= SHOWN_MAX) console.log(report(outcome, order.sizes))
  }
  await playAll(order, played, interrupt.signal)
  clearInterval(progress)
  for (const line of summary.lines()) console.log(line)
  const seconds = (performance.now() - startMs) / 1_000
  const count = summary.passed + summary.failed
  console.log(`${seconds.toFixed(0)} s, ${((60 * count) / seconds).toFixed(0)} seeds a minute`)
  const { shortfalls } = summary
  for (const one of shortfalls) console.log(one)
  console.log(`${summary.passed} passed, ${summary.failed + shortfalls.length} failed`)
  if (interrupt.signal.aborted) return INTERRUPTED
  return summary.failed + shortfalls.length === 0 ? 0 : 1
}

process.exitCode = await main()
