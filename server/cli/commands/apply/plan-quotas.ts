/** Plans the changes of quotas, by running the state machine's own checks on a copy of the quota tree. */

import {
  FORMATS,
  LIMITS,
  missingQuotaRight,
  periodsOf,
  QUOTA_DEFAULTS,
  type QuotaSpec,
  quotaSettingChanges,
} from '@leasehold/protocol'
import { QuotaLinks } from '../../../machine/quotas/quota-links.js'
import { findConflict, findDependent, type QuotaTree, type TreeQuota } from '../../../machine/quotas/quota-tree.js'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { didYouMean, nearest } from '../../framework/suggest.js'
import { isKnownTimeZone } from '../../io/zoned-time.js'
import { endingOf, hasUsage, keepsRecords, removedPlanWarnings, wouldEraseText } from '../quota/records.js'
import { type Batch, type Change, findChanges, inBatches, type Model, order, type PlanContext } from './changes.js'
import { type Caller, readAll, type Stored } from './cluster-state.js'
import type { Section } from './definitions.js'
import { QUOTAS } from './quota-kind.js'

type QuotaChange = Change<QuotaSpec>
type StoredQuotas = ReadonlyMap<string, Stored<QuotaSpec, Body<'Quota'>>>

/** Stands in for a quota that the caller may not read, or whose definition has a problem. It conflicts with nothing. */
const UNKNOWN: QuotaSpec = { ...QUOTA_DEFAULTS, bandwidths: [] }
/** Each suggestion compares a name with all others. */
const SUGGESTIONS_MAX = 10

const linksOf = (spec: QuotaSpec | null): string[] =>
  spec === null ? [] : [...(spec.parent === null ? [] : [spec.parent]), ...spec.keys.map(([, quota]) => quota)]

export async function planQuotas(
  http: HttpClient,
  section: Section<QuotaSpec>,
  context: PlanContext,
): Promise<Batch<QuotaSpec>[]> {
  const stored: StoredQuotas = await readAll(http, QUOTAS, context.caller)
  const changes = findChanges(QUOTAS, section, stored, context)
  let keeps: boolean | undefined
  for (const change of changes) {
    checkAllowances(change, context)
    if (change.before?.perKey && !change.after?.perKey) {
      keeps ??= await keepsRecords(http, change.name, context.format)
      await checkUsage(http, change, keeps, context)
    }
    await checkOrphans(http, change, keeps === true, context)
  }
  const before = new Map([...stored].map(([name, { spec }]) => [name, spec]))
  for (const name of changes.flatMap(({ after }) => linksOf(after))) {
    const isInvalid = section.byName.has(name) && section.byName.get(name)!.spec === undefined
    if (isInvalid || !context.caller.rights.may('quota:read', name)) before.set(name, UNKNOWN)
  }
  const target = new Map(before)
  for (const { name, after } of changes) after === null ? target.delete(name) : target.set(name, after)
  const broken = reportBrokenLinks(changes, target, stored)

  // Most changes are possible in the first pass if parents are created before their children, and deleted after them.
  const rank = ({ name, after }: QuotaChange) =>
    after === null ? 3 * LIMITS.quotaDepthMax - levelOf(name, before) : levelOf(name, target)
  const sorted = changes.filter((change) => !broken.has(change.name)).sort((a, b) => rank(a) - rank(b))
  const model = new QuotaModel(before, stored, context)
  const { ordered, refused } = order(sorted, model, stored.size)
  const detour = refused.size === 0 ? [] : lowerGuaranteesFirst([...refused.keys()], model)
  const steps =
    detour === null ? raiseGuaranteesLast(sorted, new QuotaModel(before, stored, context)) : [...ordered, ...detour]
  if (steps === null) reportCauses(refused, broken)
  return inBatches(steps ?? ordered, commutes)
}

/** Reports links to quotas that will not exist, and cycles. Returns the names of the quotas that have them. */
function reportBrokenLinks(
  changes: readonly QuotaChange[],
  target: ReadonlyMap<string, QuotaSpec>,
  stored: StoredQuotas,
): Set<string> {
  const broken = new Set<string>()
  for (const { name, after, report } of changes) {
    for (const link of linksOf(after).filter((one) => !target.has(one))) {
      const hint = broken.size < SUGGESTIONS_MAX ? didYouMean(nearest(link, target.keys()).slice(0, 3)) : ''
      const cause = stored.has(link)
        ? `--prune would delete ${link}: add it to the file`
        : `there is no quota ${link}${hint}`
      report(cause, link === after?.parent ? 'parent' : 'keys')
      broken.add(name)
    }
    const ancestors = ancestorsOf(name, target)
    if (!ancestors.includes(name)) continue
    report(
      `would be its own ancestor: ${[name, ...ancestors.slice(0, ancestors.indexOf(name) + 1)].join(' -> ')}`,
      'parent',
    )
    broken.add(name)
  }
  return broken
}

/** Stops soon after the greatest valid depth, so it also ends in a cycle. */
function ancestorsOf(name: string, specs: ReadonlyMap<string, QuotaSpec>): string[] {
  const ancestors: string[] = []
  for (
    let above = specs.get(name)?.parent;
    above && ancestors.length < 2 * LIMITS.quotaDepthMax;
    above = specs.get(above)?.parent
  )
    ancestors.push(above)
  return ancestors
}

/** Greater for a quota than for those that it links to. */
const levelOf = (name: string, specs: ReadonlyMap<string, QuotaSpec>): number =>
  specs.get(name)?.perKey ? LIMITS.quotaDepthMax : ancestorsOf(name, specs).length

/** A quota that may not borrow needs a guarantee. */
const leastGuarantee = ({ borrow }: QuotaSpec): number => (borrow ? 0 : 1)

/**
 * Quotas that trade parents may each need the guarantee that another still holds. Lowering the guarantees in an extra
 * step resolves that, and raises no limit. Returns all steps, or null if some change remains impossible.
 */
function lowerGuaranteesFirst(stuck: readonly QuotaChange[], model: QuotaModel): readonly QuotaChange[] | null {
  const lowerings: QuotaChange[] = []
  const rest = stuck.map((change) => {
    const { before, after } = change
    if (before === null || before.guaranteedPercent <= leastGuarantee(before)) return change
    if (before.parent === after?.parent && after.guaranteedPercent >= before.guaranteedPercent) return change
    const lowered = { ...before, guaranteedPercent: leastGuarantee(before) }
    lowerings.push({ ...change, after: lowered })
    return { ...change, before: lowered, version: null }
  })
  const phases = [lowerings, rest].map((steps) => order(steps, model, model.size))
  return phases.some(({ refused }) => refused.size > 0) ? null : phases.flatMap(({ ordered }) => ordered)
}

/**
 * A quota may be unable to leave a full parent until another has arrived there, as when it trades places with its own
 * child. Then quotas arrive with the least guarantee, and get the rest once all have moved. Returns all steps, or null
 * if some change remains impossible.
 */
function raiseGuaranteesLast(changes: readonly QuotaChange[], model: QuotaModel): readonly QuotaChange[] | null {
  const raises: QuotaChange[] = []
  const moves = changes.map((change) => {
    const { before, after } = change
    if (after === null) return change
    const held = before?.parent === after.parent ? before.guaranteedPercent : 0
    const interim = { ...after, guaranteedPercent: Math.max(held, leastGuarantee(after)) }
    if (interim.guaranteedPercent >= after.guaranteedPercent) return change
    raises.push({ ...change, before: interim, version: null })
    return { ...change, after: interim }
  })
  const moved = lowerGuaranteesFirst(moves, model)
  const { ordered, refused } = order(raises, model, model.size)
  return moved === null || refused.size > 0 ? null : [...moved, ...ordered]
}

/** Leaves out a change that only fails because a quota that it links to does. */
function reportCauses(refused: ReadonlyMap<QuotaChange, string>, broken: ReadonlySet<string>): void {
  const failed = new Set([...broken, ...[...refused.keys()].map(({ name }) => name)])
  const causes = [...refused].filter(([{ after }]) => !linksOf(after).some((link) => failed.has(link)))
  for (const [{ report }, conflict] of causes.length + broken.size > 0 ? causes : refused) report(conflict, 'parent')
}

/** Whether an update leaves everything that the checks of other quotas read. */
const keepsShape = ({ before, after }: QuotaChange): boolean =>
  before === null ||
  after === null ||
  (before.guaranteedPercent === after.guaranteedPercent &&
    before.perKey === after.perKey &&
    linksOf(before).join() === linksOf(after).join())

function commutes(change: QuotaChange, batch: ReadonlyMap<string, QuotaChange>): boolean {
  const { name, before, after } = change
  if (before === null) return !linksOf(after).some((link) => batch.has(link))
  if (after === null) return ![...batch.values()].some((other) => linksOf(other.before).includes(name))
  const [first] = batch.values()
  return keepsShape(change) && keepsShape(first!) && !batch.has(name)
}

class QuotaModel implements Model<QuotaSpec> {
  readonly #quotas = new Map<string, TreeQuota>()
  readonly #caller: Caller
  readonly #tree: QuotaTree

  constructor(specs: ReadonlyMap<string, QuotaSpec>, stored: StoredQuotas, { caller, format }: PlanContext) {
    const table = this.#quotas
    for (const [name, spec] of specs)
      table.set(name, { name, spec, outstanding: stored.get(name)?.body.outstanding ?? 0 })
    const chain = (quota: TreeQuota | undefined): TreeQuota[] =>
      quota === undefined ? [] : [quota, ...chain(table.get(quota.spec.parent ?? ''))]
    this.#caller = caller
    this.#tree = {
      quotas: { table, get: (name) => table.get(name) ?? null, links: new QuotaLinks(specs), chain },
      // If the caller may not read the format, the server decides.
      meta: { row: { format: format ?? FORMATS.max } },
      limits: LIMITS,
      access: { enabled: caller.authenticated, rightsOf: () => caller.rights },
    }
  }

  get size(): number {
    return this.#quotas.size
  }

  conflict({ name, after }: QuotaChange): string | null {
    const { principal, rights } = this.#caller
    const conflict =
      after === null
        ? findDependent(this.#tree, name, { principal })
        : findConflict(this.#tree, name, after, { principal })
    if (conflict !== null && after?.perKey) return `as a per-key quota: ${conflict}`
    const missing =
      conflict === null ? missingQuotaRight(rights, (one) => this.#quotas.get(one)?.spec, name, after) : null
    return missing === null ? conflict : `${principal} ${missing}`
  }

  apply({ name, after }: QuotaChange): void {
    this.#tree.quotas.links.set(name, after)
    if (after === null) return void this.#quotas.delete(name)
    const { spec: before, outstanding = 0 } = this.#quotas.get(name) ?? {}
    this.#addOutstanding(before?.parent ?? null, -outstanding)
    this.#addOutstanding(after.parent, outstanding)
    this.#quotas.set(name, { name, spec: after, outstanding })
  }

  /** Outstanding tokens move with their quota, from one chain of ancestors to another. */
  #addOutstanding(parent: string | null, tokens: number): void {
    const above = this.#quotas.get(parent ?? '')
    for (const one of above === undefined ? [] : this.#tree.quotas.chain(above))
      this.#quotas.set(one.name, { ...one, outstanding: Math.max(0, one.outstanding + tokens) })
  }
}

/** Reports an unknown time zone, and warns about removed allowances. */
function checkAllowances({ name, before, after, report }: QuotaChange, { warn }: PlanContext): void {
  const timeZone = after?.timeZone
  if (timeZone !== undefined && timeZone !== before?.timeZone && !isKnownTimeZone(timeZone))
    report(`there is no time zone ${timeZone}; use an IANA name, such as Europe/Berlin`, 'time-zone')
  if (before === null || !after?.perKey) return
  for (const { setting, from, to } of quotaSettingChanges(before, after)) {
    const [isAllowance, plan] = /^(?:plans\.(.*)\.)?allowance$/.exec(setting) ?? []
    if (isAllowance && to === null)
      warn(`quota ${name}: this removes the allowance ${from}${plan ? ` of plan ${plan}` : ''}`)
    if (setting === 'timeZone' && timeZone === undefined)
      warn(`quota ${name}: this resets the time zone from ${from} to ${to}`)
  }
}

/**
 * For a per-key quota that is deleted or becomes shared. Refuses to erase usage. Warns that the usage will expire,
 * which `strict` refuses too.
 */
async function checkUsage(
  http: HttpClient,
  change: QuotaChange,
  keeps: boolean,
  { format, strict, warn }: PlanContext,
): Promise<void> {
  const { name, before, report } = change
  if (!keeps && (await hasUsage(http, name, format))) return report(wouldEraseText(name, endingOf(change)), 'per-key')
  if (periodsOf(before!).length === 0) return
  const effect = keeps
    ? `stops counting usage; what is recorded stays readable with "leasehold quota usage ${name}" until its windows expire`
    : 'stops counting usage, of which it has none now, and erases any anchors of its keys'
  if (strict) report(`${endingOf(change)} ${effect}`, 'per-key')
  else warn(`quota ${name}: ${endingOf(change)} ${effect}`)
}

/** Warns about each removed plan that has assigned keys, or with `strict` reports it as a problem. */
async function checkOrphans(
  http: HttpClient,
  change: QuotaChange,
  keeps: boolean,
  { strict, warn }: PlanContext,
): Promise<void> {
  for (const message of await removedPlanWarnings(http, change, keeps)) {
    if (strict) change.report(message, 'plans')
    else warn(`quota ${change.name}: ${message}`)
  }
}
