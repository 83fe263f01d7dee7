/** How many cases the property tests, sweeps and seed loops try: TEST_EFFORT is `quick` (the default) or `full` (CI). */
const effort = process.env.TEST_EFFORT ?? 'quick'
if (effort !== 'quick' && effort !== 'full') throw new Error(`TEST_EFFORT must be quick or full, got "${effort}"`)

/** Returns `full` at full effort. Otherwise returns `quick`, which defaults to a tenth, rounded up. */
export function scaled(full: number, quick: number = Math.ceil(full / 10)): number {
  return effort === 'full' ? full : quick
}
