/**
 * Fuzzes one group of decoders: `node child.js GROUP SEED ROUNDS BYTES_MAX`. Prints each decoder's name first, so that
 * a crash can be attributed. Exits 0 if every input was decoded or rejected with the decoder's own error.
 */
import { writeSync } from 'node:fs'
import { extremes, mutate, seededRandom } from './mutations.js'
import type { Target, Targets } from './targets.js'

const group = process.argv[2]
const [seed = 1, rounds = 0, bytesMax = 0] = process.argv.slice(3).map(Number)

// Nearly every input throws, and capturing stacks would take most of the time.
Error.stackTraceLimit = 0

const decode = (target: Target, input: Uint8Array): unknown => target.decode(target.wrap?.(input) ?? input)

async function decodeOrReject(target: Target, input: Buffer): Promise<void> {
  try {
    await decode(target, input)
  } catch (error) {
    if (target.rejections.some((rejection) => error instanceof rejection)) return
    throw new Error(`unexpected error for ${input.length} bytes: ${input.toString('hex', 0, 200)}`, { cause: error })
  }
}

const { TARGETS } = (await import(`./${group}-targets.js`)) as { readonly TARGETS: Targets }
for (const [name, target] of Object.entries(TARGETS)) {
  writeSync(1, `${name}\n`)
  const random = seededRandom(seed)
  for (const sample of target.samples) await decode(target, sample)
  for (const input of extremes(Math.min(target.bytesMax, bytesMax))) await decodeOrReject(target, input)
  for (let round = 0; round < rounds; round++) {
    await decodeOrReject(target, mutate(target.samples[round % target.samples.length]!, random))
  }
}
