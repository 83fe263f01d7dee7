/**
 * Cluster events are elections and membership changes. They are kept outside the history, so they have no place in its
 * hash chain and outlive its trimming. The CLI and the console merge the two lists.
 */

export const CLUSTER_EVENT_TYPES = ['leaderElected', 'memberAdded', 'memberPromoted', 'memberRemoved'] as const
export type ClusterEventType = (typeof CLUSTER_EVENT_TYPES)[number]

/** What a type filter selects from each list. */
export interface TypeFilter {
  readonly readsHistory: boolean
  /** The `type` parameter of the history request. Undefined selects every type. */
  readonly historyType: string | undefined
  readonly clusterTypes: readonly ClusterEventType[]
}

/** Splits a comma-separated list of types and groups, without validating it. No list selects everything. */
export function splitTypeFilter(list: string | undefined): TypeFilter {
  if (list === undefined) return { readsHistory: true, historyType: undefined, clusterTypes: CLUSTER_EVENT_TYPES }
  const words = list.split(',').map((word) => word.trim())
  const clusterTypes = CLUSTER_EVENT_TYPES.filter((type) => words.includes(type) || words.includes('cluster'))
  const others = words.filter((word) => word !== 'cluster' && !clusterTypes.includes(word as ClusterEventType))
  const readsHistory = others.length > 0
  return { readsHistory, historyType: readsHistory ? others.join(',') : undefined, clusterTypes }
}

interface Page<Event> {
  readonly events: readonly Event[]
  /** The cursor that the page was requested with. Undefined for the first page. */
  readonly after: string | undefined
  readonly next: string | null
  readonly newestFirst: boolean
}

/**
 * Inserts the cluster events, given oldest first, that fall between a page's cursors. Each lands on exactly one page.
 * The first and last pages are open-ended, so they take those whose surrounding history was trimmed.
 */
export function mergeClusterEvents<Event extends { readonly seq: number }, Other extends { readonly afterSeq: number }>(
  { events, after, next, newestFirst }: Page<Event>,
  clusterEvents: readonly Other[],
): (Event | Other)[] {
  const [from, to] = newestFirst ? [next, after] : [after, next]
  const [low, high] = [seqOf(from) ?? 0, seqOf(to) ?? Number.POSITIVE_INFINITY]
  const within = clusterEvents.filter(({ afterSeq }) => low <= afterSeq && afterSeq < high)
  const position = (event: Event | Other): number => ('afterSeq' in event ? event.afterSeq + 0.5 : event.seq)
  // The sort is stable, so cluster events that follow the same event keep their order.
  const merged = [...events, ...within].sort((a, b) => position(a) - position(b))
  return newestFirst ? merged.reverse() : merged
}

const seqOf = (cursor: string | null | undefined): number | null =>
  typeof cursor === 'string' ? Number(cursor.slice(cursor.lastIndexOf('.') + 1)) : null
