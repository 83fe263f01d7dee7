/** Mutants of authentication and authorization. */
import type { Mutant } from './mutant.js'

export const accessMutants: readonly Mutant[] = [
  {
    name: 'access: the backup route requires no permission',
    claim: 'a route is closed to principals that lack its permission',
    find: "ignoresAccept: true, needs: 'cluster:operate'",
    replace: "ignoresAccept: true, needs: 'principal'",
    tests: ['test/access/every-operation.test.ts'],
  },
  {
    name: 'access: a session operation requires no permission',
    claim: 'every session operation requires its verb',
    find: "[OP.draw]: ['quota:take']",
    replace: '[OP.draw]: null',
    tests: ['test/access/every-operation.test.ts'],
  },
  {
    name: 'access: permissions are cached after a role changes',
    claim: 'a request is authorized against the current role',
    find: 'if (access.version === this.#accessVersion &&',
    replace: 'if (this.#accessVersion !== null &&',
    tests: ['test/access/every-operation.test.ts'],
  },
  {
    name: 'access: an API key hash is compared by prefix',
    claim: 'only the whole API key authenticates',
    find: "Buffer.from(stored.hash, 'hex'), Buffer.from(hash, 'hex')",
    replace: "Buffer.from(stored.hash.slice(0, 32), 'hex'), Buffer.from(hash.slice(0, 32), 'hex')",
    tests: ['test/access/keys.test.ts'],
  },
  {
    name: 'access: a rejected credential is logged',
    claim: 'secrets never appear in the log',
    find: 'this.#failures.count(caller.address, error.message)',
    replace: 'this.#failures.count(caller.address, error.message + credential)',
    tests: ['test/access/keys.test.ts'],
  },
  {
    name: 'access: a session outlives its revoked key',
    claim: 'revoking a key closes its sessions within a second',
    find: 'for (const session of this.#open) session.reauthorize()',
    replace: '',
    tests: ['test/access/cluster.test.ts'],
  },
  {
    name: 'access: commands forwarded by a lagging member skip authentication',
    claim: 'commands admitted by a member that has not seen authentication enabled are not executed',
    find: 'sent?.authEnabled === false &&',
    replace: 'sent?.authEnabled === false && from === member &&',
    tests: ['test/access/cluster.test.ts'],
  },
  {
    name: 'access: a JWT for another audience is accepted',
    claim: 'a JWT needs the right issuer, audience, time and signature',
    find: '{ issuer, audience, algorithms:',
    replace: "{ issuer, audience: [audience, 'another'], algorithms:",
    tests: ['test/access/identities.test.ts'],
  },
  {
    name: 'access: the fetch token follows a redirect to another origin',
    claim: 'the fetch token goes only to the configured origin',
    find: 'url.origin === fetch.configured.origin ?',
    replace: 'url.hostname === fetch.configured.hostname ?',
    tests: ['test/access/issuers.test.ts'],
  },
  {
    name: 'access: rights are cached by principal alone',
    claim: 'two JWTs of one subject have the roles of their own groups',
    find: 'let rights = this.#rights.get(key)',
    replace: 'let rights = this.#rights.get(principal)',
    tests: ['test/access/issuers.test.ts'],
  },
  {
    name: 'access: a watch delivers every event',
    claim: 'a watch delivers only what the principal may currently read',
    find: 'if (this.mayReadEvent(event)) return true',
    replace: 'if (this.#invalidReason === null) return true',
    tests: ['test/access/names.test.ts'],
  },
]
