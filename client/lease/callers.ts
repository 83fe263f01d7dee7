/**
 * Finds the work that has called or is awaiting the current function, in V8's async stack trace.
 *
 * `AsyncLocalStorage` cannot do this. A signal handler or timer that the work registers inherits its store, although the
 * work continues beside it, and before Node.js 24 an active store slows every promise in the process. A stack trace costs
 * nothing until it is taken. It ends at a promise that is not native or has several reactions, so it can miss a caller.
 */

const FRAME_PREFIX = 'leaseholdWork'
const FRAMES_MAX = 1_000

export interface Callers<T> {
  readonly callers: T[]
  /** The current function runs in an async function that was compiled to a generator, which hides its callers. */
  readonly hidden: boolean
}

/** The candidates whose `frame` is on the stack, or awaits a function that is. */
export function findCallers<T extends { readonly frame: (() => unknown) | null }>(
  candidates: readonly T[],
): Callers<T> {
  const named = [...new Set(candidates)].filter(({ frame }) => frame !== null)
  if (named.length === 0) return { callers: [], hidden: false }
  // A stack trace identifies a strict function only by its name.
  for (const [index, { frame }] of named.entries()) rename(frame!, `${FRAME_PREFIX}${index}_`)
  const stack = captureStack()
  for (const { frame } of named) rename(frame!, 'frame')
  const found = new Set(Array.from(stack.matchAll(/leaseholdWork(\d+)_/g), ([, index]) => Number(index)))
  // A generator's first step runs under `new Promise`, with its callers still on the stack.
  const resumedAt = stack.lastIndexOf(' at Generator.next')
  const hidden = resumedAt >= 0 && !stack.includes('new Promise', resumedAt)
  return { callers: named.filter((_, index) => found.has(index)), hidden }
}

function rename(frame: () => unknown, value: string): void {
  Object.defineProperty(frame, 'name', { value })
}

/** Bypasses source maps, which are slow and replace names. If the built-ins are frozen, `Reflect.set` does nothing. */
function captureStack(): string {
  const { prepareStackTrace, stackTraceLimit } = Error
  Reflect.set(Error, 'prepareStackTrace', (_: Error, frames: readonly unknown[]) => ['', ...frames].join('\n at '))
  Reflect.set(Error, 'stackTraceLimit', FRAMES_MAX)
  try {
    return String(new Error('callers').stack)
  } finally {
    Reflect.set(Error, 'prepareStackTrace', prepareStackTrace)
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}
