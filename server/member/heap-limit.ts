/** How large the old generation of this process may grow. The state lives there, but V8 reports only the whole heap. */
import { getHeapStatistics } from 'node:v8'

const MIB = 1_048_576
/** V8 counts the young generation as three semi-spaces. Their default size varies; this is the one of Node 20. */
const SEMI_SPACE = { count: 3, defaultBytes: 16 * MIB } as const

/** `flags`: Node's own, with later ones overriding earlier ones. */
export function oldGenerationBytes(
  flags: string = [process.env.NODE_OPTIONS, ...process.execArgv].join(' '),
  heapBytes: number = getHeapStatistics().heap_size_limit,
): number {
  const sizeOf = (space: string): number | null => {
    const given = [...flags.matchAll(new RegExp(`--max[-_]${space}[-_]space[-_]size=(\\d+)`, 'g'))].at(-1)
    return Number(given?.[1] ?? 0) * MIB || null
  }
  const youngBytes = SEMI_SPACE.count * (sizeOf('semi') ?? SEMI_SPACE.defaultBytes)
  return Math.min(sizeOf('old') ?? heapBytes - youngBytes, heapBytes)
}
