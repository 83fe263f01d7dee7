/** Monotonic time in ms that is comparable across processes on one machine, as precise as `performance.now()`. */
export const wallMs = (): number => performance.timeOrigin + performance.now()
