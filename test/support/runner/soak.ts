/**
 * The entry point of `npm run soak`, which searches for new bugs. It runs the named parts once, with a fresh seed. With
 * `--minutes`, it then repeats their randomized tests with more seeds, until the time is up or a round has failed.
 */
import { randomInt } from 'node:crypto'
import { parseArgs } from 'node:util'
import { SEED_MAX, seedOf } from '../seed.js'
import { isSeeded, testFiles } from './files.js'
import { PARTS, partOf, selectParts } from './parts.js'
import { hasFailed, parseOrExit, printSummary, runSuite } from './suite.js'
import type { Tally } from './tally.js'

const USAGE = `usage: npm run soak -- [--minutes M] [--seed S] [--require-programs] [--list] [PART]...

  --minutes M          repeat the randomized tests with fresh seeds, and start nothing new after M minutes
  --seed S             the first round's seed, instead of a fresh one
  --require-programs   fail a test that is skipped for lack of a program
  --list               print the files instead of running them

The default is all parts, which test/README.md describes:
  ${Object.keys(PARTS).join(', ')}`
const PART_WIDTH = Math.max(...Object.keys(PARTS).map((part) => part.length))
const MINUTES_MAX = 7 * 24 * 60
const TEXT = { type: 'string' } as const
const FLAG = { type: 'boolean', default: false } as const

const freshSeed = (): number => randomInt(1, SEED_MAX)

const { files, minutes, firstSeed, values } = parseOrExit(USAGE, () => {
  const options = { minutes: TEXT, seed: TEXT, 'require-programs': FLAG, list: FLAG, help: FLAG }
  const { values, positionals } = parseArgs({ options, allowPositionals: true })
  const minutes = values.minutes === undefined ? null : Number(values.minutes)
  if (minutes !== null && !(minutes > 0 && minutes <= MINUTES_MAX))
    throw new Error(`--minutes must be a number above 0 and at most ${MINUTES_MAX}, got "${values.minutes}"`)
  const seed = values.seed ?? process.env.TEST_SEED
  const firstSeed = seed === undefined ? freshSeed() : seedOf(seed, '--seed')
  return { files: selectParts(testFiles(), positionals), minutes, firstSeed, values }
})

function notStarted(file: string): Tally {
  return { file, passed: 0, failures: [], skips: [{ test: 'all tests', reason: 'the time was up' }] }
}

async function soak(): Promise<boolean> {
  const untilMs = minutes === null ? Number.POSITIVE_INFINITY : Date.now() + minutes * 60_000
  const env = { TEST_EFFORT: 'full', TEST_SEED: '', TEST_UNTIL_MS: String(untilMs) }
  const runRound = (round: number, seed: number, files: readonly string[]): Promise<Tally[]> => {
    console.log(`round ${round}: seed ${seed}`)
    env.TEST_SEED = String(seed)
    return runSuite(files, { env, requirePrograms: values['require-programs'], untilMs })
  }
  const tallies = await runRound(1, firstSeed, files)
  tallies.push(...files.filter((file) => !tallies.some((tally) => tally.file === file)).map(notStarted))
  const ran = tallies.filter(({ passed }) => passed > 0).map(({ file }) => file)
  const repeated = minutes === null ? [] : ran.filter(isSeeded)
  // Stopping at a failure keeps the logs of its round.
  for (let round = 2; repeated.length > 0 && Date.now() < untilMs && !tallies.some(hasFailed); round++)
    tallies.push(...(await runRound(round, freshSeed(), repeated)))
  printSummary('soak', tallies, env)
  return !tallies.some(hasFailed)
}

if (values.help) console.log(USAGE)
else if (values.list) console.log(files.map((file) => `${partOf(file)!.padEnd(PART_WIDTH)}  ${file}`).join('\n'))
else process.exitCode = (await soak()) ? 0 : 1
