/** Mutants of the path of a take: denials without a shortage, denials that cost tokens, and answers from outdated state. */
import type { Mutant } from './mutant.js'

const DENIALS = { tests: ['test/system/simulation/takes/denials.long.ts'], timeoutMs: 300_000 }
const CHANGES = { tests: ['test/system/simulation/takes/changes.long.ts'], timeoutMs: 300_000 }

export const takeMutants: readonly Mutant[] = [
  {
    name: 'take: a draw that was met in full can end in a denial',
    violates: 'a take is denied only if a shared quota lacks tokens',
    find: 'lacking.some(({ account, least }) => account.wasShortOf(least))',
    replace: 'lacking.length > 0',
    tests: ['test/server/quota/take-path.long.ts'],
  },
  {
    name: 'take: a denied take spends the shared tokens that it held',
    violates: 'a denied take costs a shared quota nothing',
    find: "hold.end('free', nowMs)",
    replace: "hold.end('spent', nowMs)",
    ...DENIALS,
  },
  {
    name: 'take: a take that its allowance denies keeps the tokens of its key',
    violates: 'a denied take costs a key nothing',
    find: 'if (item.key !== null && !grant.skipped?.includes(item))',
    replace: 'if (item.key !== null && grant.skipped?.includes(item))',
    ...DENIALS,
  },
  {
    name: 'take: a key denies its last token',
    violates: 'a take is denied only if its key lacks tokens',
    find: 'segment!.availableAt(cell, plan, nowMs)) - owed)',
    replace: 'segment!.availableAt(cell, plan, nowMs) - 1) - owed)',
    ...DENIALS,
  },
  {
    name: 'take: the leader serves a follower that has missed a first allowance',
    violates: 'no member admits above an acknowledged allowance',
    find: 'return version > 0 && version < view.version && periodsOf(view.spec).length > 0',
    replace: 'return version > view.version',
    ...CHANGES,
  },
  {
    name: 'take: a leader that was paused charges buckets at once',
    violates: 'a deposed leader admits nothing without recording its usage',
    find: 'replica.leads && !replica.mayBeDeposed(nowMs)',
    replace: 'replica.leads && nowMs >= 0',
    ...CHANGES,
  },
  {
    name: 'take: a leader denies from its own state',
    violates: 'a deposed leader does not deny a key that has since been granted tokens',
    find: '? replica.isOnlyMember :',
    replace: '? replica.leads :',
    ...CHANGES,
  },
  {
    name: 'take: a follower denies from its own state',
    violates: 'a follower does not deny a key that has since been granted tokens',
    find: '? replica.isOnlyMember :',
    replace: '? !replica.leads :',
    ...CHANGES,
  },
]
