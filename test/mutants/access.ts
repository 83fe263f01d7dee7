/** Faults that would let somebody in, or let him do or see too much. */
import type { Mutant } from './mutant.js'

const fault = (what: string, test: string, claim: string, find: string, replace: string): Mutant => {
  return { name: `access: ${what}`, claim, find, replace, tests: [`test/access/${test}.test.ts`] }
}

export const accessFaults: readonly Mutant[] = [
  fault(
    'a route without its check',
    'everywhere',
    'every right on other names opens no route',
    "anyMedium: true, needs: 'cluster:operate'",
    "anyMedium: true, needs: 'principal'",
  ),
  fault(
    'a route for anybody',
    'everywhere',
    'no route answers anything but health without a principal',
    "vital: true, needs: 'cluster:read'",
    'vital: true, anybody: true',
  ),
  fault(
    'an operation without its check',
    'everywhere',
    'each operation of a session needs its verb',
    "[OP.draw]: ['quota:take']",
    '[OP.draw]: null',
  ),
  fault(
    'a stale role',
    'everywhere',
    'by the role as it is now',
    'if (access.edition === this.#edition) return',
    'if (this.#edition !== null) return',
  ),
  fault(
    'a key compared by prefix',
    'keys',
    'nothing but the whole key is the key',
    "Buffer.from(kept.hash, 'hex'), Buffer.from(hash, 'hex')",
    "Buffer.from(kept.hash.slice(0, 32), 'hex'), Buffer.from(hash.slice(0, 32), 'hex')",
  ),
  fault(
    'a wrong key in the log',
    'keys',
    'planted secrets stand in no log',
    'this.#wrong.count(caller.address, error.message)',
    'this.#wrong.count(caller.address, error.message + credential)',
  ),
  fault(
    'a session outlives its key',
    'cluster',
    'its sessions end within a second',
    'for (const session of this.#open) session.review()',
    '',
  ),
  fault(
    'a member that is behind forwards for anybody',
    'cluster',
    'what a member lets in that has not heard of the switch is not executed',
    'sent?.guarded === false &&',
    'sent?.guarded === false && from === member &&',
  ),
  fault(
    'a token for another service',
    'identities',
    'a token is good where issuer, audience, time and signature are',
    '{ issuer, audience, algorithms:',
    "{ issuer, audience: [audience, 'another'], algorithms:",
  ),
  fault(
    'a watch shows everything',
    'names',
    'a watch shows what may be read at that moment',
    'if (this.reads(event)) return true',
    'if (this.#fault === null) return true',
  ),
]
