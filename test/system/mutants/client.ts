/** Mutants of the client: the validity rule, retry outcomes, lease transfer and fences. */
import type { Mutant } from './mutant.js'

export const clientMutants: readonly Mutant[] = [
  {
    name: 'client: validity counts from the arrival of the response',
    violates: 'validity counts from before the answered attempt was sent',
    find: 'const mark = clockRate.answered(sent, clusterMs)',
    replace: 'const mark = clockRate.answered(sent === null ? sent : this.#deps.timeline.mark(), clusterMs)',
    tests: ['test/system/simulation/clock/fixed-seeds.long.ts', 'test/system/simulation/clock/clock-faults.soak.ts'],
  },
  {
    name: 'client: a late response counts from the last attempt',
    violates: 'validity counts from the attempt that was answered',
    find: 'if (attempt === 1 || attempt <= this.attempt - MARKS_MAX) return this.#first',
    replace: 'attempt = this.attempt\nif (attempt === 1) return this.#first',
    tests: ['test/client/rpc/requests.test.ts'],
  },
  {
    name: 'client: clock drift is ignored',
    violates: 'the drift allowance is subtracted from every validity',
    find: 'Math.floor(remainingMs * (1 - drift))',
    replace: 'Math.floor(remainingMs * (1 - 0 * drift))',
    tests: ['test/client/lease/validity.test.ts'],
  },
  {
    name: 'client: only the monotonic clock is consulted',
    violates: 'a suspended machine has lost its leases when it resumes',
    find: 'return validityMs - (awakeMs > steadyMs ? awakeMs : steadyMs)',
    replace: 'return validityMs - (awakeMs > steadyMs ? awakeMs : Math.min(awakeMs, steadyMs))',
    tests: ['test/client/lease/validity.test.ts'],
  },
  {
    name: 'client: a lease survives a suspend of unknown length',
    violates: 'a lease is lost if no clock can show that it is still valid',
    find: 'wallElapsedMs >= awakeMs - DIVERGENCE_MS ? 0 : UNKNOWN_MS',
    replace: 'wallElapsedMs >= awakeMs - DIVERGENCE_MS ? 0 : 0 * UNKNOWN_MS',
    tests: ['test/client/lease/validity.test.ts'],
  },
  {
    name: 'client: a call with a lost attempt is reported as not executed',
    violates: "`executed` is 'no' only if every attempt was rejected",
    find: "return this.unresolved > 0 || this.queued ? 'unknown' : 'no'",
    replace: "return this.unresolved > 1e9 ? 'unknown' : 'no'",
    tests: ['test/client/rpc/requests.test.ts'],
  },
  {
    name: 'client: a transfer is sent while the lease is still held locally',
    violates: 'the holder gives up the lease before it sends a transfer',
    find: "giveUpHandle(s, 'transferred')\ns.queuedTransfers++",
    replace: 's.queuedTransfers++',
    tests: ['test/client/lease/lead.test.ts'],
  },
  {
    name: 'client: a handover does not wait for work in flight',
    violates: 'the successor starts after the predecessor has stopped',
    find: "s.main !== 'running' && s.others === 0",
    replace: "s.main !== 'running' && s.others >= 0",
    tests: ['test/client/lease/lead.test.ts'],
  },
  {
    name: 'client: renewFor keeps renewing after its limit',
    violates: 'hung work loses its lease by renewFor plus one TTL',
    find: 'if (delayMs <= 0) {\nthis.#renewal?.withdrawUnlessAwaited()',
    replace:
      'if (delayMs <= 0) {\nvoid this.#renewal\nwheel.set(this, clocks.monotonicMs() + grant.info.ttlMs / 2)\nstartRenewal(this.#deps, grant, leftMs)',
    tests: ['test/client/lease/renew-for.test.ts'],
  },
  {
    name: 'client: a fence accepts the fencing token just below the highest',
    violates: 'a fence rejects every fencing token below the highest it has seen',
    find: 'Math.max(...stored)\n      if (grant.token < highest) throw',
    replace: 'Math.max(...stored)\n      if (grant.token < highest - 1) throw',
    tests: ['test/client/fence.test.ts'],
  },
  {
    name: 'client: a fence hides shared grants from exclusive ones',
    violates: 'a fence rejects an exclusive token below that of any holder it has seen',
    find: 'if (anySlot !== null) await raise(store, anySlot, grant.token)',
    replace: 'void anySlot',
    tests: ['test/client/fence.test.ts'],
  },
  {
    name: "client: acquireAll takes leases in the caller's order",
    violates: 'calls of acquireAll do not deadlock with each other',
    find: 'a.name < b.name ? -1 : 1',
    replace: '0',
    tests: ['test/client/lease/slots.test.ts'],
  },
  {
    name: 'client: a Level fence checks and writes in two steps',
    violates: 'a Level fence is atomic under concurrency',
    find: 'const result = previous.then(task, task)',
    replace: 'const result = Promise.all([task(), previous]).then(([done]) => done)',
    tests: ['test/client/fence.test.ts'],
  },
  {
    name: 'client: a member of another cluster is accepted',
    violates: 'the client never uses a member of another cluster',
    find: 'if (clusterId !== null && clusterId !== welcome.clusterId) {',
    replace: "if (clusterId !== null && welcome.clusterId === '') {",
    tests: ['test/client/transport/switch-member.test.ts'],
  },
]
