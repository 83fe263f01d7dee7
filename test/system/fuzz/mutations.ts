/** Generates malformed inputs from valid ones: random mutations, and the shapes that are known to exhaust decoders. */

/** Returns a random integer from 0 to `below` - 1. */
export type Random = (below: number) => number

/** Mulberry32. */
export function seededRandom(seed: number): Random {
  let state = seed
  return (below) => {
    state = (state + 0x6d2b79f5) | 0
    let mixed = Math.imul(state ^ (state >>> 15), 1 | state)
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed
    return ((mixed ^ (mixed >>> 14)) >>> 0) % below
  }
}

const hex = (text: string): Buffer => Buffer.from(text, 'hex')

/** Headers of arrays, maps, strings, byte strings and extensions that declare huge lengths, and huge counts. */
const HUGE: readonly Buffer[] = [
  ...['dcffff', 'dd01ffffff', 'ddffffffff', 'deffff', 'df7fffffff', 'df80000000', 'dbffffffff', 'c6ffffffff'],
  ...['c9ffffffff00', 'ce01ffffff', 'ceffffffff', 'cf001fffffffffffff', 'cb7ff8000000000000', 'ffffffff', '0fffffff'],
].map(hex)

/** One level of nesting each, in MessagePack and in JSON. */
const NESTING: readonly Buffer[] = [
  ...['91', '9f', 'dcffff', 'dd00ffffff', '81a161', 'deffffa161'].map(hex),
  ...['[', '{"a":'].map((text) => Buffer.from(text)),
]

/** The values that take the most heap for their size on the wire. */
const DENSE: readonly Buffer[] = ['90', '9190', '80', 'c400', 'a26162', 'a2c3a9', '9140', '924301', 'ca3fc00000'].map(
  hex,
)

/** `sample` with one to three random changes. */
export function mutate(sample: Uint8Array, random: Random): Buffer {
  let bytes: Buffer = Buffer.from(sample)
  for (let left = 1 + random(3); left > 0; left--) {
    const at = random(bytes.length + 1)
    const splice = (removed: number, added: Uint8Array): Buffer =>
      Buffer.concat([bytes.subarray(0, at), added, bytes.subarray(at + removed)])
    const huge = HUGE[random(HUGE.length)]!
    const level = NESTING[random(NESTING.length)]!
    const changes: (() => Buffer)[] = [
      () => splice(1, Buffer.of(random(256))),
      () => splice(1, Buffer.of((bytes[at] ?? 0) ^ (1 << random(8)))),
      () => splice(1, huge),
      () => splice(huge.length, huge),
      () => splice(1 + random(8), Buffer.of()),
      () => splice(0, bytes.subarray(random(bytes.length + 1))),
      () => splice(0, Buffer.alloc(level.length * (1 + random(3_000)), level)),
      () => bytes.subarray(0, at),
    ]
    bytes = changes[random(changes.length)]!()
  }
  return bytes
}

/** Inputs of up to `bytesMax` bytes: huge declared lengths, maximal nesting, and well-formed but dense arrays. */
export function* extremes(bytesMax: number): Generator<Buffer> {
  yield* HUGE
  for (const level of NESTING) yield Buffer.alloc(bytesMax, level)
  for (const value of DENSE) {
    const count = Math.floor((bytesMax - 5) / value.length)
    const head = hex(`dd${count.toString(16).padStart(8, '0')}`)
    yield Buffer.concat([head, Buffer.alloc(count * value.length, value)])
  }
}
