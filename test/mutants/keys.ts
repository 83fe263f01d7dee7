/** Faults of limits by key: each would deny somebody what is his, let him have more, or hide him. */
import type { Mutant } from './mutant.js'

const KEYED = ['test/quota/keyed/keyed.test.ts']
const TALKERS = ['test/quota/sketches.test.ts']
const CHANGES = ['test/quota/keyed/adjustments.test.ts']
const PLANS = ['test/quota/keyed/plans.test.ts']
const BUCKETS = ['test/quota/keyed/bucket-store.test.ts']
const COPIES = ['test/quota/keyed/leader-catch-up.test.ts']
const LEADERS = ['test/quota/keyed/leader-change.test.ts']

export const keyFaults: readonly Mutant[] = [
  {
    name: 'keys: what a bucket granted is not remembered',
    claim: 'any sequence does what one plain bucket for each key does',
    find: 'const fromMs = Math.max(nowMs, fullMs[base + at]!)',
    replace: 'const fromMs = Math.max(nowMs, 0 * fullMs[base + at]!)',
    tests: BUCKETS,
  },
  {
    name: 'keys: a key is not found any more where another one has gone',
    claim: 'any sequence does what one plain bucket for each key does',
    find: 'this.#copy(this, next, hole)\n      hole = next',
    replace: 'hole = hole + 0 * next',
    tests: BUCKETS,
  },
  {
    name: 'keys: the next leader is told nothing',
    claim: 'the next leader goes on from what the last one told',
    find: 'this.#buckets.take(message, view, 0, nowMs)',
    replace: 'if (nowMs < 0) this.#buckets.take(message, view, 0, nowMs)',
    tests: LEADERS,
  },
  {
    name: 'keys: a member that has missed a word never hears it',
    claim: 'who has missed a word asks for everything, and then needs nobody else',
    find: 'if (!this.#hearing.sum(from, sum, nowMs))',
    replace: 'if (!this.#hearing.sum(from, sum, nowMs) && nowMs < 0)',
    tests: LEADERS,
  },
  {
    name: 'keys: what was used of a limit that has changed since is forgotten',
    claim: 'what was kept on disk is there after a start',
    find: 'const tokens = isSame ? taken[place]! : Math.max(...taken)',
    replace: 'const tokens = isOver ? 0 : isSame ? taken[place]! : Math.max(...taken)',
    tests: BUCKETS,
  },
  {
    name: 'keys: a member says what is left as it remembers it',
    claim: 'an answer of a leader that is none any more changes nothing',
    find: 'if (sent === null || sent.seq !== seq || sent.to !== from ||',
    replace: 'if (sent === null || sent.seq !== seq || sent.to === from ||',
    tests: KEYED,
  },
  {
    name: 'keys: a day is not kept on disk',
    claim: 'what was kept on disk is there after a start',
    find: 'if (seq < whole) continue',
    replace: 'if (seq >= whole) continue',
    tests: BUCKETS,
  },
  {
    name: 'keys: what is not used comes back twice',
    claim: 'what is not used comes back once',
    find: '      account.back = 0\n      this.#keyed.returning.delete(account)',
    replace: '      this.#keyed.returning.delete(account)',
    tests: KEYED,
  },
  {
    name: 'keys: the emptiest buckets make way',
    claim: 'where there is no room the fullest make way: a flood displaces itself',
    find: 'if (lastMs >= soonestMs) continue',
    replace: 'if (lastMs <= soonestMs && found >= 0) continue',
    tests: BUCKETS,
  },
  {
    name: 'keys: an ask that is sent again is answered anew',
    claim: 'nobody pays twice where the leader is slow, whatever changes meanwhile',
    find: 'if (before?.seq === seq) {',
    replace: 'if (before?.seq === -seq) {',
    tests: ['test/quota/keyed/leader-change.test.ts'],
  },
  {
    name: 'keys: what is told again goes before what has changed',
    claim: 'what is used now is told within a second, however much there is to be told again',
    find: 'buckets.remark(MARK.anew)',
    replace: 'buckets.remark(MARK.members)',
    tests: ['test/quota/keyed/leader-change.test.ts'],
  },
  {
    name: 'keys: a changed specification gives a full bucket',
    claim: 'a changed limit adds nothing to what is left, whenever the key comes back',
    find: 'to[target + place] = nowMs + lackingMs',
    replace: 'to[target + place] = nowMs + 0 * lackingMs',
    tests: BUCKETS,
  },
  {
    name: 'keys: a change that is repeated counts again',
    claim: 'what is lost on the way is repeated, and counts once',
    find: 'if (this.settled.add(high * 2 ** 21 + (low >>> 11), nowMs)) return true',
    replace: 'this.settled.add(high * 2 ** 21 + (low >>> 11), nowMs)',
    tests: CHANGES,
  },
  {
    name: 'keys: the next leader knows of no changes',
    claim: 'a change is executed once under its name, also by the next leader',
    find: 'for (const name of names) this.#buckets.settled.learn(name, nowMs)\n    if (this.#round',
    replace: 'if (nowMs < 0) for (const name of names) this.#buckets.settled.learn(name, nowMs)\n    if (this.#round',
    tests: CHANGES,
  },
  {
    name: 'keys: who was refused stays so, though the key was reset',
    claim: 'a key that is reset has all of its tokens again, whichever member is asked',
    find: 'if (account instanceof KeyAccount && account.doubtful(nowMs)) continue',
    replace: 'if (account instanceof KeyAccount && nowMs < 0) continue',
    tests: CHANGES,
  },
  {
    name: 'keys: a change of plan gives a full bucket',
    claim: 'what was used still counts after a change of plan, at whichever member, and for the next leader',
    find: 'return carried(plans[this.plans[slot]!]!, own,',
    replace: 'return new Float64Array(plans[plan]!.length) ?? carried(plans[this.plans[slot]!]!, own,',
    tests: PLANS,
  },
  {
    name: 'keys: who is refused under a plan has it from then on',
    claim: 'what was used still counts after a change of plan, at whichever member, and for the next leader',
    find: 'const available = slot < 0 ? limit',
    replace: 'if (slot >= 0) segment!.turn(slot, plan, nowMs)\n    const available = slot < 0 ? limit',
    tests: PLANS,
  },
  {
    name: 'keys: who is refused under a lower plan comes back too early',
    claim: 'who is refused under a lower plan comes back when there are tokens, and not before',
    find: 'nowMs - takenMost * own[at]!.tokenMs',
    replace: 'nowMs - takenMost * tokenMs',
    tests: PLANS,
  },
  {
    name: 'keys: a message is taken for the whole buffer that it came in',
    claim: 'what comes from a socket is heard, wherever in its buffer it begins',
    find: 'new Float64Array(new Uint8Array(bytes).buffer)',
    replace: 'new Float64Array(bytes.slice().buffer)',
    tests: ['test/quota/keyed/messages.test.ts'],
  },
  {
    name: 'keys: plans of keys outlive their quota',
    claim: 'a key has the plan that it was given last, until it has none, or its quota has no keys',
    find: 'if (row.quota === quota) this.remove(quota, row.key)',
    replace: 'if (row.quota !== quota) this.remove(quota, row.key)',
    tests: ['test/machine/quotas/key-plans.test.ts'],
  },
  {
    name: 'keys: a lost ask is not repeated',
    claim: 'messages that are lost let nobody have more, and are made up for',
    find: 'if (this.#asks.lost(asks, nowMs)) this.#asks.send(asks, nowMs)',
    replace: 'if (nowMs < 0 && this.#asks.lost(asks, nowMs)) this.#asks.send(asks, nowMs)',
    tests: KEYED,
  },
  {
    name: 'keys: a newcomer among the talkers begins with nothing',
    claim: 'whoever asks for much is counted, and by no more than a share of all too much',
    find: '    this.#keys[number] = key',
    replace: '    this.#keys[number] = key\n    this.#weights[0] = 0',
    tests: TALKERS,
  },
  {
    name: 'keys: a leader that was away goes on from its own copy',
    claim: 'who was away knows what was used and reset meanwhile, however soon it leads',
    find: 'edition > this.#buckets.edition + 1',
    replace: 'edition < 0',
    tests: COPIES,
  },
  {
    name: 'keys: who has missed a reset keeps the old bucket',
    claim: 'who was away knows what was used and reset meanwhile, however soon it leads',
    find: 'this.#buckets.fillDoubted(nowMs)',
    replace: 'if (nowMs < 0) this.#buckets.fillDoubted(nowMs)',
    tests: COPIES,
  },
  {
    name: 'keys: a reset does not reach the disk',
    claim: 'a reset, and the name of a settlement, outlast a restart of all members',
    find: '& (MARK.members | MARK.reset)) === 0',
    replace: '& MARK.members) === 0',
    tests: COPIES,
  },
  {
    name: 'keys: a summary keeps its error to itself',
    claim: 'a summary cut short says so with its error, and several add up',
    find: 'return { errorPerS: beyond * perS, rows, totals }',
    replace: 'return { errorPerS: 0 * beyond * perS, rows, totals }',
    tests: TALKERS,
  },
]
