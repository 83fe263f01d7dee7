/** Time that processes of one machine share, in milliseconds. It is as fine as `performance.now()`, and does not follow a clock that is set. */
export const wallMs = (): number => performance.timeOrigin + performance.now()
