/** Changes that affect how keys are billed: looks up the keys of each of `billingRisks`, and words it. */
import {
  type BillingRisk,
  billingRisks,
  LIMITS,
  type Period,
  QUOTA_DEFAULTS,
  type QuotaSpec,
} from '@leasehold/protocol'
import type { Body } from '../../api/bodies.js'
import type { HttpClient } from '../../api/http-client.js'
import { CliError } from '../../framework/command.js'
import { counted, formatDuration, keyText } from '../../io/output.js'
import { shellQuote } from '../../io/shell.js'
import { keyPath, quotaPath } from './format.js'
import { tryGet } from './named-plan.js'
import { keptUsagePages, usagePages } from './usage.js'

export interface SpecChange {
  readonly name: string
  readonly before: QuotaSpec | null
  readonly after: QuotaSpec | null
}

export interface BillingWarning {
  readonly risk: BillingRisk
  readonly message: string
}

/** Unlike `specOf`, it accepts what only a newer member knows, so that a warning never fails its command. */
export const uncheckedSpecOf = (quota: Body<'Quota'>): QuotaSpec => ({ ...QUOTA_DEFAULTS, ...quota })

const endingOf = ({ after }: SpecChange): string => (after === null ? 'deleting the quota' : 'turning off per-key')

export const unbilledFlag = {
  'unbilled-key': {
    type: 'string',
    many: true,
    format: 'quotaKey',
    value: 'KEY',
    help: 'allow mapping this key to another quota, although that stops billing it',
  },
} as const

/** A mapping looks like a way to raise a key's limit, so for a paying key it must state that it stops the billing. */
export function unbilledKeyProblems(warnings: readonly BillingWarning[], allowed: readonly string[]): string[] {
  return warnings.flatMap(({ risk }) =>
    risk.cause === 'keyMapped' && !allowed.includes(risk.key)
      ? `mapping ${keyText(risk.key)} to ${risk.to} would stop billing it; give it a plan with the limits that it needs, or pass --unbilled-key ${shellQuote(risk.key)}`
      : [],
  )
}

/** Call it before the change. A failed read never fails the command: the keys then count as affected. */
export async function billingWarnings(http: HttpClient, change: SpecChange): Promise<BillingWarning[]> {
  const { name, before, after } = change
  const risks = billingRisks(before, after)
  const removesPlans = risks.some(({ cause }) => cause === 'planRemoved')
  const plans = removesPlans ? (await tryGet<Body<'Usage'>>(http, quotaPath(name, '/usage')))?.plans : undefined
  const messageOf = async (risk: BillingRisk): Promise<string | null> => {
    switch (risk.cause) {
      case 'quotaDeleted':
      case 'perKeyOff':
        return `${endingOf(change)} stops counting usage${await usedByText(http, name)}; what is recorded stays readable with "leasehold quota usage ${name}" until its windows expire`
      case 'periodRemoved':
        return `this stops counting usage per ${risk.per}${await usedByText(http, name, risk.per)}, because no allowance with that period remains`
      case 'planRemoved': {
        const keys = planKeysText(plans?.find(({ plan }) => plan === risk.plan))
        return keys && `plan ${risk.plan} ${keys}; ${planEffectText(change)}`
      }
      case 'keyMapped':
        return (await (before?.perKey ? mayBePaying(http, name, risk.key) : hasUsage(http, name, risk.key)))
          ? mappedKeyWarning(name, risk.key, risk.to)
          : null
    }
  }
  const warnings: BillingWarning[] = []
  for (const risk of risks) {
    const message = await messageOf(risk)
    if (message !== null) warnings.push({ risk, message })
  }
  return warnings
}

export const mappedKeyWarning = (name: string, key: string, to: string): string =>
  `while ${keyText(key)} is mapped to ${to}, its takes are neither capped nor counted here, so they are not billed, and no plan applies to it. ` +
  `To bill them, remove the mapping ("leasehold quota update ${name} --remove-key KEY"), and give the key a plan with the limits that it needs`

/** Such as ` for 3 keys`, from one page of the report. Empty if neither the current nor the previous windows have any. */
async function usedByText(http: HttpClient, name: string, per?: Period): Promise<string> {
  for (const window of ['current', 'previous']) {
    const query = new URLSearchParams({ window, limit: String(LIMITS.pageMax), ...(per && { per }) })
    const page = await tryGet<Body<'KeyUsagePage'>>(http, quotaPath(name, `/keys?${query}`))
    const { size } = new Set(page?.usage.map(({ key }) => key))
    if (size > 0) return ` for ${page!.next === null ? '' : 'at least '}${counted(size, 'key')}`
  }
  return ''
}

/** Null if no key has the plan. */
function planKeysText(counts: NonNullable<Body<'Usage'>['plans']>[number] | undefined): string | null {
  if (counts === undefined) return 'may have assigned keys, which could not be counted'
  const { assignedKeys, pendingKeys = 0 } = counts
  const parts = [
    ...(assignedKeys > 0 ? [counted(assignedKeys, 'assigned key')] : []),
    ...(pendingKeys > 0 ? [`${counted(pendingKeys, 'key')} that will change to it`] : []),
  ]
  return parts.length === 0 ? null : `has ${parts.join(' and ')}`
}

function planEffectText(change: SpecChange): string {
  if (change.after?.perKey)
    return `removing it leaves them at the quota's own limits. To avoid that, keep the plan until they are reassigned with "leasehold quota key ${change.name} KEY --plan PLAN"`
  return `${endingOf(change)} keeps these assignments for at least ${formatDuration(LIMITS.usageKeptMs)}, and then deletes them unless it is undone`
}

export const hasAssignment = ({ plan, anchor, pendingPlan }: Body<'KeyState'>): boolean =>
  plan !== null || anchor !== undefined || pendingPlan !== undefined

/** False only if the key is known to have no plan, no anchor, and no usage in any window that is kept. */
async function mayBePaying(http: HttpClient, name: string, key: string): Promise<boolean> {
  const state = await tryGet<Body<'KeyState'>>(http, keyPath(name, key))
  if (state === null || hasAssignment(state)) return true
  return (await hasUsage(http, name, key)) !== false
}

/**
 * Whether the quota, or one key, has usage in any window that is kept. Null if that cannot be read, as for a quota that
 * is not per-key and has kept no records.
 */
export async function hasUsage(http: HttpClient, name: string, key?: string): Promise<boolean | null> {
  const query = key === undefined ? {} : { key }
  try {
    for (const pages of [usagePages(http, name, query), keptUsagePages(http, name, query)])
      for await (const { usage } of pages) if (usage.length > 0) return true
    return false
  } catch (error) {
    if (error instanceof CliError) return null
    throw error
  }
}
