/** Faults of the client's clocks, its requests and retries, the ends of its leases, and the fences. */
import type { Mutant } from './mutant.js'

const test = (name: string) => `test/client/${name}.test.ts`
const TRAPS = 'test/simulation/clock/clock-faults.long.ts'

const clocks: readonly Mutant[] = [
  {
    name: 'client: validity counts from the arrival of the answer',
    claim: 'validity counts from before the answered attempt was sent',
    find: 'grant.renewed(mark, fields as GrantedFields)',
    inFileWith: 'class Renewal ',
    replace: 'grant.renewed(mark === null ? mark : this.#core.timeline.mark(), fields as GrantedFields)',
    tests: [TRAPS],
  },
  {
    name: 'client: a late answer counts from the last attempt',
    claim: 'the answer to any attempt counts from its own sending',
    find: 'if (attempt === 1 || attempt <= this.attempt - MARKS_MAX) return this.#first',
    replace: 'attempt = this.attempt\n    if (attempt === 1) return this.#first',
    tests: [test('requests')],
  },
  {
    name: 'client: drift is ignored',
    claim: 'drift is taken off every validity',
    find: 'Math.floor(remainingMs * (1 - drift))',
    replace: 'Math.floor(remainingMs * (1 - 0 * drift))',
    tests: [test('validity')],
  },
  {
    name: 'client: time is what the monotonic clock says',
    claim: 'a machine that slept has lost its leases when it wakes',
    find: 'return validityMs - (awakeMs > steadyMs ? awakeMs : steadyMs)',
    replace: 'return validityMs - (awakeMs > steadyMs ? awakeMs : Math.min(awakeMs, steadyMs))',
    tests: [test('validity')],
  },
  {
    name: 'client: the uptime is not asked how long the machine slept',
    claim: 'a clock set back does not hide a sleep',
    find: 'return asleepMs > slackMs ? asleepMs + slackMs : 0',
    replace: 'return asleepMs > slackMs ? 0 * slackMs : 0',
    tests: [test('validity')],
  },
  {
    name: 'client: where no clock can settle it, the grant lives on',
    claim: 'what cannot be settled is lost, as suspended',
    find: 'shownMs >= awakeMs - PARTING_MS ? 0 : UNKNOWN_MS',
    replace: 'shownMs >= awakeMs - PARTING_MS ? 0 : 0 * UNKNOWN_MS',
    tests: [test('validity')],
  },
  {
    name: 'client: what ran out is called suspended',
    claim: 'a lease that nobody renews has expired, whatever fraction of a millisecond was left',
    find: 'return this.leftMs(mark, validityMs) + sinceMs < 1',
    replace: 'return this.leftMs(mark, validityMs) + 0 * sinceMs < 1',
    tests: [test('validity')],
  },
  {
    name: 'client: nobody looks whether time has leapt',
    claim: 'the signal of a lost lease fires when the machine wakes, though its timers stood still',
    find: 'if (this.#timeline.leaps === this.#leaps) return',
    replace: 'if (this.#timeline.leaps >= this.#leaps) return',
    tests: [test('lease')],
  },
  {
    name: 'client: clocks are not held against the cluster',
    claim: 'a clock that is slewed is found out, one answer later',
    find: 'const lackedMs = Math.max(one.lackedMs(clusterMs), other.lackedMs(clusterMs))',
    replace: 'const lackedMs = 0 * Math.max(one.lackedMs(clusterMs), other.lackedMs(clusterMs))',
    tests: [test('pace')],
  },
  {
    name: 'client: a cluster whose time stands still is taken for a clock that runs fast',
    claim: 'with clocks as good as assumed nobody is warned',
    find: 'return this.#from === null ? 0 : Math.max(0, clusterMs',
    replace: 'return this.#from === null ? 0 : Math.abs(clusterMs',
    tests: [test('pace')],
  },
  {
    name: 'client: a name that was found late is looked up anew',
    claim: 'a name that is looked up slowly is asked for once, and the next try has it at once',
    find: 'if (kept !== undefined && nowMs() < kept.untilMs)',
    replace: 'if (kept !== undefined && nowMs() < 0 * kept.untilMs)',
    tests: [test('names')],
  },
  {
    name: 'client: a failed check is forgotten',
    claim: 'an object whose check failed once never comes back to life',
    find: '    this.#lapse()\n    return 0',
    replace: '    if (leftMs < -1e9) this.#lapse()\n    return 0',
    tests: [test('lease'), TRAPS],
  },
]

const requests: readonly Mutant[] = [
  {
    name: 'client: executed is no although an attempt was lost',
    claim: 'executed is no only if every attempt was refused',
    find: "return this.open > 0 || this.queued ? 'unknown' : 'no'",
    replace: "return this.open > 1e9 ? 'unknown' : 'no'",
    tests: [test('requests')],
  },
  {
    name: 'client: a refusal takes back that the request was queued',
    claim: 'a request that was queued is never said not to be executed',
    find: 'call.queued = true',
    replace: 'call.queued = attempt < 0',
    tests: [test('queued')],
  },
  {
    name: 'client: an empty budget retries on',
    claim: 'retries are bounded by the budget',
    find: 'if (this.waitMs(nowMs, probes) > 0) return false',
    replace: 'if (this.waitMs(nowMs) > 1e12) return false',
    tests: [test('retry')],
  },
  {
    name: 'client: what was refused once does not pay for its repetition',
    claim: 'an ensure in a tight loop sends no more than the budget allows',
    find: 'const startMs = grant.failures === 0 ? 0 : Math.max(grant.notBeforeMs, nowMs)',
    replace: 'const startMs = grant.failures >= 0 ? 0 : nowMs',
    tests: [test('retry')],
  },
  {
    name: 'client: a wait that is given up is just forgotten',
    claim: 'giving up a wait cancels it',
    find: 'else this.#core.cancels.giveUp(this.seq)',
    replace: 'else this.#core.session.answered(this.seq)',
    tests: [test('requests')],
  },
  {
    name: 'client: a request counts as answered before its cancel is',
    claim: 'its number stays unanswered until the cancel is answered',
    find: 'this.#owed.set(seq, owed)',
    replace: 'this.#owed.set(seq, owed)\n    this.#parts.session.answered(seq)',
    tests: [test('requests')],
  },
  {
    name: 'client: a timeout closes the connection',
    claim: 'a timeout alone never closes a connection',
    find: '    this.#socket.ping()\n',
    replace: '',
    tests: [test('requests')],
  },
  {
    name: 'client: a timer keeps the process alive',
    claim: 'a process that holds a lease and has nothing else to do exits by itself',
    find: '    timer.unref()\n    return',
    inFileWith: 'systemClocks: Clocks',
    replace: '    return',
    tests: [test('process')],
  },
]

const ends: readonly Mutant[] = [
  {
    name: 'client: who listens for an end has no connection made for it',
    claim: 'a holder who listens hears of an end within seconds, also after his connection was gone',
    find: '      if (heed.any) contact.want()\n',
    replace: '',
    tests: [test('heeding')],
  },
  {
    name: 'client: a release that failed is not sent again',
    claim: 'a release without an answer, repeated, reaches the cluster',
    find: 'if (grant.over && grant.givingBack === null) return grant.lossReason',
    replace: 'if (grant.lossReason !== null) return grant.lossReason',
    tests: [test('givingback')],
  },
  {
    name: 'client: ensure looks at the signal only where it waits',
    claim: 'a signal that has fired is obeyed, also where nothing has to be waited for',
    find: "if (options?.signal?.aborted) return Promise.reject(aborted(options.signal, 'no'))\n    const minMs",
    replace: 'const minMs',
    tests: [test('leading')],
  },
  {
    name: 'client: a transfer is sent before the lease has ended here',
    claim: 'the giver has ended before a transfer is sent',
    find: "    grant.lose('transferred')\n    const { name, token } = this",
    replace: '    const { name, token } = this',
    tests: [test('lead')],
  },
  {
    name: 'client: a handover does not wait for the work in flight',
    claim: 'the successor starts after the predecessor stopped',
    find: 'if (this.#count === 0) return Promise.resolve(true)',
    replace: 'if (this.#count >= 0) return Promise.resolve(true)',
    tests: [test('lead')],
  },
  {
    name: 'client: a fence lets the token below the highest pass',
    claim: 'a fence refuses every token lower than the highest it has seen',
    find: 'if (token < highest) throw',
    replace: 'if (token < highest - 1) throw',
    tests: [test('fence')],
  },
  {
    name: 'client: a Level fence looks and writes in two steps',
    claim: 'a Level store is atomic under concurrency',
    find: 'const mine = before.then(task, task)',
    replace: 'const mine = Promise.all([task(), before]).then(([done]) => done)',
    tests: [test('fence')],
  },
]

export const clientFaults: readonly Mutant[] = [...clocks, ...requests, ...ends]
