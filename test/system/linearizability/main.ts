/**
 * The linearizability checker's command line: `npm run check-history -- --model NAME [--steps N] [--seconds S] FILE`.
 * Exit codes: 0 linearizable, 1 not linearizable, 2 bad input, 3 unknown because a search limit was reached.
 */
import { readFile, stat } from 'node:fs/promises'
import { parseArgs } from 'node:util'
import { checkLinearizability } from './check.js'
import { pairOperations } from './history.js'
import { HISTORY_BYTES_MAX, type LineError, readLines } from './lines.js'
import { MODELS } from './models.js'

const EXIT = { linearizable: 0, 'not linearizable': 1, 'bad input': 2, unknown: 3 } as const
const STEPS_DEFAULT = 5_000_000
const SECONDS_DEFAULT = 120
const FLAG_VALUE_MAX = 1_000_000_000

interface CheckOptions {
  readonly model: string
  readonly stepsMax: number
  readonly seconds: number
  readonly file: string
}

function parseOptions(args: string[]): CheckOptions | string {
  const text = { type: 'string' } as const
  let parsed: ReturnType<typeof parse>
  const parse = () => parseArgs({ args, allowPositionals: true, options: { model: text, steps: text, seconds: text } })
  try {
    parsed = parse()
  } catch (error) {
    return (error as Error).message
  }
  const { values, positionals } = parsed
  const { model = '', steps = String(STEPS_DEFAULT), seconds = String(SECONDS_DEFAULT) } = values
  if (!Object.hasOwn(MODELS, model)) return `--model must be one of ${Object.keys(MODELS).join(', ')}`
  const bad = [steps, seconds].find((given) => !/^[1-9]\d*$/.test(given) || Number(given) > FLAG_VALUE_MAX)
  if (bad !== undefined) return `${JSON.stringify(bad)} is not an integer from 1 to ${FLAG_VALUE_MAX}`
  const [file, ...more] = positionals
  if (file === undefined || more.length > 0) return 'specify exactly one history file'
  return { model, stepsMax: Number(steps), seconds: Number(seconds), file }
}

async function main(): Promise<number> {
  const options = parseOptions(process.argv.slice(2))
  if (typeof options === 'string') {
    console.error(`${options}\nusage: npm run check-history -- --model NAME [--steps N] [--seconds S] FILE`)
    return EXIT['bad input']
  }
  let bytes: Uint8Array
  try {
    const { size } = await stat(options.file)
    if (size > HISTORY_BYTES_MAX) throw new RangeError(`a history has at most ${HISTORY_BYTES_MAX} bytes, not ${size}`)
    bytes = await readFile(options.file)
  } catch (error) {
    console.error(`${options.file}: ${(error as Error).message}`)
    return EXIT['bad input']
  }
  return check(bytes, options)
}

function check(bytes: Uint8Array, { model: name, stepsMax, seconds, file }: CheckOptions): number {
  const model = MODELS[name]!
  const startMs = performance.now()
  let read: ReturnType<typeof readLines>
  try {
    read = readLines(bytes)
  } catch (error) {
    console.error(`${file}: ${(error as Error).message}`)
    return EXIT['bad input']
  }
  const { history, errors } = pairOperations(read.lines, model)
  if (read.errors.length + errors.length > 0) return reportErrors([...read.errors, ...errors])
  if (history.operations === 0) return reportErrors([{ line: 1, message: 'the history is empty' }])
  const timedOut = () => performance.now() - startMs > seconds * 1_000
  const { verdict, bad, unknown, steps, reasons } = checkLinearizability(model, history, { stepsMax, timedOut })
  for (const line of reasons) console.log(line)
  if (bad.length > 0) console.log(`not linearizable: ${formatKeys(bad)}`)
  if (unknown.length > 0) console.log(`search limit reached (raise --steps or --seconds): ${formatKeys(unknown)}`)
  const took = ((performance.now() - startMs) / 1_000).toFixed(1)
  const { operations, failed, unknown: open, byKey } = history
  console.log(
    `${operations} operations (${failed} failed, ${open} of unknown outcome) on ${pluralize(byKey.size, 'key')}, ${steps} steps, ${took} s`,
  )
  console.log(verdict)
  return EXIT[verdict]
}

const KEYS_NAMED_MAX = 100

function formatKeys(keys: readonly string[]): string {
  if (keys[0] === '') return 'the history'
  const more = keys.length > KEYS_NAMED_MAX ? ' ...' : ''
  return `${pluralize(keys.length, 'key')}: ${keys.slice(0, KEYS_NAMED_MAX).join(' ')}${more}`
}

const pluralize = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`

/** Prints the input errors in line order, and returns the exit code. */
function reportErrors(errors: readonly LineError[]): number {
  const all = [...errors].sort((a, b) => a.line - b.line)
  console.error(all.map(({ line, message }) => `line ${line}: ${message}`).join('\n'))
  console.error(`bad input: ${pluralize(all.length, 'error')}`)
  return EXIT['bad input']
}

process.exitCode = await main()
// The details went to stderr. The last line of stdout is always the verdict.
if (process.exitCode === EXIT['bad input']) console.log('bad input')
