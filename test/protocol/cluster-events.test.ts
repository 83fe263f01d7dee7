/** Selecting cluster events by type, and merging them into pages of the history. */
import { CLUSTER_EVENT_TYPES, mergeClusterEvents, splitTypeFilter } from '@leasehold/protocol'
import t from '#tap'

const CLUSTER = [0, 3, 11, 11, 12, 14].map((afterSeq, at) => ({ afterSeq, name: 'abcdef'[at] }))

/** Merges pages, each given by its events and the `seq` of its `next`. */
function merge(newestFirst: boolean, ...pages: [seqs: number[], next: number | null][]): string[] {
  let after: string | undefined
  return pages.map(([seqs, nextSeq]) => {
    const next = nextSeq === null ? null : `cluster.id.${nextSeq}`
    const merged = mergeClusterEvents({ events: seqs.map((seq) => ({ seq })), after, next, newestFirst }, CLUSTER)
    after = next ?? undefined
    return merged.map((event) => ('seq' in event ? event.seq : event.name)).join(' ')
  })
}

t.test('each cluster event is on one page, also if the history before 11 was trimmed', async (t) => {
  t.strictSame(merge(false, [[11, 12], 12], [[13, 14], null]), ['a b 11 c d 12', 'e 13 14 f'])
  t.strictSame(merge(true, [[14, 13], 13], [[12], 12], [[11], null]), ['f 14 13', 'e 12', 'd c 11 b a'])
})

t.test('a page without events has the cluster events of the span that it searched', async (t) => {
  t.strictSame(merge(false, [[], 11], [[], 13], [[], null]), ['a b', 'c d e', 'f'])
  t.strictSame(merge(true, [[], null]), ['f e d c b a'])
})

t.test('a type filter is split between the two lists', async (t) => {
  const split = (list?: string) => Object.values(splitTypeFilter(list))
  t.strictSame(split(), [true, undefined, CLUSTER_EVENT_TYPES])
  t.strictSame(split('cluster,memberAdded'), [false, undefined, CLUSTER_EVENT_TYPES])
  t.strictSame(split('lease, leaderElected,other'), [true, 'lease,other', ['leaderElected']])
  t.strictSame(split(''), [true, '', []])
})
