/** Test options for a long simulation. It needs a few minutes of CPU, but gets only what other tests leave idle. */
export const LONG = { timeout: 2_400_000 }
