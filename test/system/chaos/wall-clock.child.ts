/** A preload that shifts a member's `Date` by the milliseconds in the file CHAOS_CLOCK_FILE, which may change. */
import { readFileSync } from 'node:fs'

const POLL_MS = 100

const readShiftMs = (): number => Number(readFileSync(process.env.CHAOS_CLOCK_FILE!, 'utf8'))
const realNow = Date.now
let shiftMs = readShiftMs()

setInterval(() => {
  shiftMs = readShiftMs()
}, POLL_MS).unref()

Date.now = () => realNow() + shiftMs
// Libraries mix both ways to read the clock, as gRPC does for its deadlines.
globalThis.Date = new Proxy(Date, {
  construct: (target, args, newTarget) => Reflect.construct(target, args.length === 0 ? [Date.now()] : args, newTarget),
})
