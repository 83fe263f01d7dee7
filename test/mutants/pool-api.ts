/** Faults of what people see of pools: each would tell somebody another story than his tenants live through. */
import type { Mutant } from './mutant.js'

const HTTP = ['test/http/pools/pools.test.ts']
const CLI = ['test/cli/commands/pool.test.ts']
const OVERLAP = ['test/forecast/overlap.test.ts']
const TOLD = ['test/forecast/explain.test.ts']

export const poolSurfaceFaults: readonly Mutant[] = [
  {
    name: 'pool surface: the last round of the deal is left out of the formula',
    claim: 'some zones have a turn in the last round, and others not: every choice counts alike',
    find: 'open[zone] && had < extra ? [0, 1] : [0]',
    replace: 'open[zone] && had < 0 * extra ? [0, 1] : [0]',
    tests: OVERLAP,
  },
  {
    name: 'pool surface: a census compares a tenant with itself',
    claim: 'a census tells who loses nobody, one, some, and all',
    find: 'if (this.#seen[member] === tenant) shared++',
    replace: 'if (this.#seen[member]! <= tenant) shared++',
    tests: [...TOLD, ...OVERLAP],
  },
  {
    name: 'pool surface: weights are left out of the draws that are told',
    claim: 'whoever is a member by the explanation is one by the deal, in its order',
    find: 'draw: drawn[card]! / worker.weight, as }',
    replace: 'draw: drawn[card]!, as }',
    tests: TOLD,
  },
  {
    name: 'pool surface: nobody is told of a zone that is too small',
    claim: 'a pool says what should be mended, and nothing where all is well',
    find: 'const CROWDED = 1.5',
    replace: 'const CROWDED = 15',
    tests: TOLD,
  },
  {
    name: 'pool surface: another weight is passed over at a check-in',
    claim: 'a worker joins, checks in and leaves; a second process under its id is refused',
    find: 'if (said[field] === undefined || said[field] === there[field]) continue',
    replace: 'if (said[field] === undefined || there.weight > 0) continue',
    tests: HTTP,
  },
  {
    name: 'pool surface: a place where nobody is looks like a worker',
    claim: 'shards of the isolated class are assigned, listed and freed, until the pool is full',
    find: "workers: workers.filter((id) => id !== '')",
    replace: 'workers',
    tests: HTTP,
  },
  {
    name: 'pool surface: a tenant is counted among its own victims',
    claim: 'the blast radius of workers, a zone and a tenant, beside the formula',
    find: 'if (tenant !== but) census.add(members)',
    replace: "if (tenant !== but || but !== '') census.add(members)",
    tests: HTTP,
  },
  {
    name: 'pool surface: tenants are counted in one go',
    claim: 'whoever renews is served while tenants are counted',
    find: 'const STRETCH_MS = 2',
    replace: 'const STRETCH_MS = 2_000',
    tests: HTTP,
  },
  {
    name: 'pool surface: a tenant of any length',
    claim: 'a tenant is any text of 1 to 255 bytes',
    find: 'checkString(value, field, LIMITS.tenantBytesMax)',
    replace: 'checkString(value, field, 40 * LIMITS.tenantBytesMax)',
    tests: ['test/http/pools/input.test.ts'],
  },
  {
    name: 'pool surface: what is nearly all looks like all, and what is rare like nothing',
    claim: 'a made-up pool needs no server',
    find: 'if (share >= 0.001)',
    replace: 'if (share >= 0)',
    tests: CLI,
  },
  {
    name: 'pool surface: joining workers are not in the simulation',
    claim: 'a made-up pool needs no server',
    find: 'this.#after = joined(left, change.added)',
    replace: 'this.#after = joined(left, 0 * change.added)',
    tests: CLI,
  },
  {
    name: 'pool surface: nobody says that a lost zone is not replaced',
    claim: 'a made-up pool needs no server',
    find: 'const frozen = lost.size > 0 && tooManyMissing(lost.size, pool.cards.length, pool.spec)',
    replace: 'const frozen = lost.size > pool.cards.length && tooManyMissing(lost.size, pool.cards.length, pool.spec)',
    tests: CLI,
  },
]
