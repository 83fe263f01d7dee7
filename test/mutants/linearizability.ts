/** Faults of the checker of histories. */
import type { Mutant } from './mutant.js'

const test = (name: string) => `test/linearizability/${name}.test.ts`

export const linearizabilityFaults: readonly Mutant[] = [
  {
    name: 'linearizability: real time is not respected',
    claim: 'a stale read: not linearizable',
    find: 'endedAt: known ? end.number : Number.POSITIVE_INFINITY,',
    replace: 'endedAt: known ? end.number + 2 : Number.POSITIVE_INFINITY,',
    tests: [test('textbook')],
  },
  {
    name: 'linearizability: unknown operations are forgotten',
    claim: 'the search agrees with trying all orders of a register',
    find: 'if (alike === undefined) classes.set(key, [one])',
    replace: 'if (alike === undefined) classes.set(key, [])',
    tests: [test('search')],
  },
  {
    name: 'linearizability: an unknown operation takes effect before its call',
    claim: 'the search agrees with trying all orders of a register',
    find: 'return one !== undefined && one.calledAt < known[this.#endsFirst]!.endedAt ? one : null',
    replace: 'return one ?? null',
    tests: [test('search')],
  },
  {
    name: 'linearizability: a configuration counts as seen whatever its state',
    claim: 'the search agrees with trying all orders of a register',
    find: 'add(place: string, used: Used): boolean {',
    replace: "add(whole: string, used: Used): boolean {\n    const place = whole.slice(whole.indexOf('|'))",
    tests: [test('search')],
  },
  {
    name: 'linearizability: the open operations are left out of what was seen',
    claim: 'the search agrees with trying all orders of a register',
    find: 'if (one !== candidate) place +=',
    replace: 'if (one < 0 && one !== candidate) place +=',
    tests: [test('search')],
  },
  {
    name: 'linearizability: more unknown ones used count as less',
    claim: 'what used fewer unknown ones stands for what used more, and not the other way round',
    find: 'if (a[i]! > b[i]!) return false',
    replace: 'if (a[i]! < b[i]!) return false',
    tests: [test('seen')],
  },
  {
    name: 'linearizability: a look binds when a change was decided',
    claim: 'the time of a lease counts from its decision, which a look may not have seen yet',
    find: 'if (!this.#model.observes(operation.act)) this.#fromMs =',
    replace: 'this.#fromMs =',
    tests: [test('textbook')],
  },
  {
    name: 'linearizability: changes do not bind when later ones were decided',
    claim: 'changes are decided in their order',
    find: 'if (!this.#model.observes(operation.act)) this.#fromMs =',
    replace: 'if (this.#model.observes(operation.act)) this.#fromMs =',
    tests: [test('textbook')],
  },
  {
    name: 'linearizability: giving up is a verdict',
    claim: 'what is too hard within the bounds is unknown, never a verdict',
    find: "if (this.#spent()) return { verdict: 'unknown', steps: this.#steps }",
    replace: "if (this.#spent()) return { verdict: 'linearizable', steps: this.#steps }",
    tests: [test('search')],
  },
  {
    name: 'linearizability: a lease ends before its time',
    claim: 'two holders: not linearizable',
    find: 'fromMs + ms * RATE - ROUNDING_MS',
    replace: 'fromMs + ms * RATE - 500 * ROUNDING_MS',
    tests: [test('textbook'), test('lease')],
  },
  {
    name: 'linearizability: a lease is granted to one that was passed over',
    claim: 'who waits first has it first, and a higher priority comes before',
    find: 'queue: state.queue.slice(place + 1)',
    replace: 'queue: state.queue.toSpliced(place, 1)',
    tests: [test('lease')],
  },
  {
    name: 'linearizability: a lease that is transferred keeps its token',
    claim: 'a transfer makes another token, and is to one who waits under that name',
    find: 'highest: live.highest + 1, endsFromMs',
    replace: 'highest: live.highest, endsFromMs',
    tests: [test('lease')],
  },
  {
    name: 'linearizability: a lease has no delay after an unclean end',
    claim: 'after an unclean end nobody has it for as long as was asked for',
    find: 'endMs + state.delayMs * RATE : ',
    replace: 'endMs : ',
    tests: [test('lease')],
  },
  {
    name: 'linearizability: tokens may fall',
    claim: 'a token that falls: not linearizable',
    find: 'if (highest <= state.highest) return []',
    replace: 'if (highest === state.highest) return []',
    tests: [test('textbook')],
  },
  {
    name: 'linearizability: a failed operation may have happened',
    claim: 'a write that failed and is read: not linearizable',
    find: "if (end?.type === 'fail') {",
    replace: "if (end?.type === 'fail' && end.number < 0) {",
    tests: [test('textbook')],
  },
  {
    name: 'linearizability: whose outcome is unknown calls again',
    claim: 'lines that do not belong together are named by their numbers',
    find: "if (line.type !== 'info') open.set(line.process, null)",
    replace: 'open.set(line.process, null)',
    tests: [test('lines')],
  },
]
