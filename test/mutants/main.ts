/**
 * `npm run mutants -- [--only TEXT] [--sample N] [--jobs N]`: applies each mutant to a scratch copy and expects a test
 * to fail. Exits with 1 if a mutant survives or does not compile. `--sample` picks N mutants by the commit's seed.
 */
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { commitSeed } from '../runner/tally.js'
import { faults } from './index.js'
import { type Fault, sample } from './mutant.js'
import { checkSound, type Judged, judge } from './runner.js'
import { Scratch } from './scratch.js'

const root = join(import.meta.dirname, '..', '..', '..')
const LANES_MAX = 8

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: { only: { type: 'string' }, sample: { type: 'string' }, jobs: { type: 'string', default: '2' } },
  })
  const lanes = Number(values.jobs)
  if (!Number.isInteger(lanes) || lanes < 1 || lanes > LANES_MAX) return usage(`--jobs must be 1 to ${LANES_MAX}`)
  if (values.sample !== undefined && !/^[1-9]\d*$/.test(values.sample)) return usage('--sample must be 1 or more')
  const named = faults.filter((fault) => fault.name.includes(values.only ?? ''))
  const chosen = values.sample === undefined ? named : sample(named, Number(values.sample), commitSeed())
  if (chosen.length === 0) return usage(`no mutant has ${JSON.stringify(values.only)} in its name`)
  const judged = await judgeAll(chosen, Math.min(lanes, chosen.length))
  const failed = judged.filter(({ verdict }) => verdict !== 'caught').length
  console.log(`mutants: ${judged.length - failed} passed, ${failed} failed`)
  return failed === 0 && judged.length === chosen.length ? 0 : 1
}

function usage(complaint: string): number {
  console.error(complaint)
  return 2
}

/** Each job has its own scratch copy, and takes the next mutant from a shared list. */
async function judgeAll(chosen: readonly Fault[], lanes: number): Promise<Judged[]> {
  const scratches: Scratch[] = []
  const judged: Judged[] = []
  const close = () => {
    for (const scratch of scratches) scratch.close()
  }
  try {
    process.once('exit', close)
    for (let i = 0; i < lanes; i++) scratches.push(new Scratch(root))
    const complaint = await checkSound(scratches[0]!, chosen)
    if (complaint !== null) throw new Error(complaint)
    const waiting = [...chosen]
    const lane = async (scratch: Scratch) => {
      for (let fault = waiting.shift(); fault !== undefined; fault = waiting.shift()) {
        const startMs = performance.now()
        const one = await judge(scratch, fault)
        judged.push(one)
        print(one, performance.now() - startMs)
      }
    }
    await Promise.all(scratches.map(lane))
  } finally {
    close()
  }
  return judged
}

function print({ fault, verdict, detail }: Judged, tookMs: number): void {
  const word = verdict === 'caught' ? 'caught  ' : verdict.toUpperCase().padEnd(8)
  console.log(`${word} ${fault.name.padEnd(52)} ${(tookMs / 1_000).toFixed(1).padStart(5)} s  ${detail}`)
  if (verdict !== 'caught') console.log(`         violates: ${fault.claim}`)
}

// Exiting runs the handler that removes the scratch copies.
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(1))
process.exitCode = await main()
