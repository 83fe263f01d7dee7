/** Mutants of allowances: their bound, their dates, and charging each take once. */
import type { Mutant } from './mutant.js'

const SIMULATION = { tests: ['test/simulation/allowances.long.ts'], timeoutMs: 600_000 }
const WAITING = ['test/client/quota/key-waiting-usage.test.ts']

export const allowanceMutants: readonly Mutant[] = [
  {
    name: 'allowance: a retried take is charged again',
    violates: 'recorded usage equals what was acknowledged',
    find: 'this.#fingerprint = fingerprintOf(fields)',
    replace: 'this.#fingerprint = fingerprintOf([...fields, this.attempt])',
    ...SIMULATION,
  },
  {
    name: 'allowance: the date is the local clock',
    violates: 'one wrong wall clock changes nothing',
    find: 'return this.#applier.clocks.dateMs(floorMs)',
    replace: 'return this.#applier.clocks.dateMs(floorMs) && this.#applier.clocks.localMs',
    ...SIMULATION,
  },
  {
    name: 'allowance: the allowance is not checked in the log',
    violates: 'takes that race through different members stay within the allowance',
    find: 'if (left < (upTo ? 1 : item.tokens))',
    replace: 'if (left < (upTo ? 1 : 0))',
    ...SIMULATION,
  },
  {
    name: 'allowance: a settle goes to the current window',
    violates: 'a settle changes the window of its reservation',
    find: 'this.#take = { plan, takenAtMs: admission.takenAtMs }',
    replace: 'this.#take = { plan }',
    ...SIMULATION,
  },
  {
    name: 'allowance: a waiting take is sent again as a new request',
    violates: 'a waiting take is charged once',
    find: 'call.id ||= this.#newId()',
    replace: 'call.id = this.#newId()',
    tests: WAITING,
  },
]
