/**
 * Keeps V8 from allocating objects directly in the old generation. If the objects of a few requests survive a collection,
 * V8 may otherwise put those of all later requests there, which almost doubles the CPU time of a take. The price is
 * about 45 MB of resident memory with 100,000 leases.
 */
import { setFlagsFromString } from 'node:v8'

/** Call before the first request. Unlike NODE_FLAGS, it applies however the server was started. */
export function disablePretenuring(): void {
  setFlagsFromString('--no-allocation-site-pretenuring')
}
