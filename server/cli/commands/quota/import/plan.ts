/** Compares the rows of `quota import` with the cluster, and lists the writes that are needed. */
import type { Body } from '../../../api/bodies.js'
import type { HttpClient } from '../../../api/http-client.js'
import { getWithRetries } from '../../../api/retry.js'
import { CliError, EXIT } from '../../../framework/command.js'
import { counted } from '../../../io/output.js'
import { readAssignments } from '../assignments.js'
import { quotaPath } from '../format.js'
import { Problems } from './problems.js'
import { keyDigest, readRows, shown } from './rows.js'

export const FIELDS = ['anchor', 'plan'] as const
type Field = (typeof FIELDS)[number]

export interface Change {
  readonly line: number
  readonly key: string
  readonly field: Field
  readonly from: string | number | null
  readonly to: string | number | null
}

interface StoredQuota {
  readonly name: string
  readonly plans: readonly string[]
  /** By the digest of the key. */
  readonly assigned: ReadonlyMap<string, Readonly<Record<Field, Change['from']>>>
  /** How many more values the cluster can hold. */
  readonly room: Readonly<Record<Field, number>>
}

export interface ImportPlan {
  readonly rows: number
  /** In the order of their lines. Incomplete if there are problems. */
  readonly changes: readonly Change[]
  readonly problems: Problems
  readonly warnings: readonly string[]
}

export async function readQuota(http: HttpClient, name: string, signal: AbortSignal): Promise<StoredQuota> {
  const { body: quota } = await getWithRetries<Body<'Quota'>>(http, { path: quotaPath(name) }, signal)
  if (!quota.perKey) throw new CliError(EXIT.rejected, `${name} is not a per-key quota, so it has no plans or anchors`)
  const assigned = new Map<string, Record<Field, Change['from']>>()
  let room = { plan: 0, anchor: 0 }
  for await (const page of readAssignments(http, name, signal)) {
    for (const { key, plan, anchor } of page.assignments) assigned.set(keyDigest(key), { plan, anchor })
    room = { plan: page.plansLeft, anchor: page.anchorsLeft }
  }
  return { name, plans: Object.keys(quota.plans ?? {}).sort(), assigned, room }
}

/** Throws LineError if no row can be trusted. */
export function planChanges(file: Buffer, quota: StoredQuota): ImportPlan {
  const { assigned, room } = quota
  const problems = new Problems()
  const changes: Change[] = []
  const added = { plan: 0, anchor: 0 }
  let rows = 0
  const warnings = readRows(file, problems, (row) => {
    rows++
    for (const field of FIELDS) {
      const [from, to] = [assigned.get(row.digest)?.[field] ?? null, row[field]]
      if (to === undefined || to === from) continue
      const change = { line: row.line, key: row.key, field, from, to }
      checkChange(change, quota, problems)
      // Once additions cannot fit even if every stored value is removed, they are only counted.
      if (from !== null || added[field]++ <= room[field] + assigned.size) changes.push(change)
    }
  })
  for (const field of FIELDS) checkRoom(changes, field, { added: added[field], left: room[field] }, problems)
  return { rows, changes, problems, warnings }
}

function checkChange({ line, key, field, to }: Change, { name, plans }: StoredQuota, problems: Problems): void {
  if (typeof to === 'string' && !plans.includes(to))
    problems.add(line, `the quota ${name} has no plan ${shown(to)}; it has ${plans.join(', ') || 'none'}`)
  // An older member needs the key in a path, where it rejects dot segments.
  if (key === '.' || key === '..')
    problems.add(line, `the key "${key}" is invalid in a URL; set its ${field} with the Node client`)
}

/** Removals count as room, because they are written first. */
function checkRoom(
  changes: readonly Change[],
  field: Field,
  { added, left }: { added: number; left: number },
  problems: Problems,
): void {
  const room = left + changes.filter((change) => change.field === field && change.to === null).length
  if (added <= room) return
  const first = changes.filter((change) => change.field === field && change.from === null)[room]!
  const fix = field === 'plan' ? 'let takes name the most common plan instead' : 'omit those on day 1'
  const message = `the file adds ${counted(added, field)}, but the cluster has room for ${room}`
  problems.add(first.line, `${message}; remove unused ones, or ${fix}`)
}
