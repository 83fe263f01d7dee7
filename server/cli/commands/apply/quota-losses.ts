/** Checks what the changes of quotas would lose: allowances, recorded usage, and plans that keys are assigned to. */
import { periodsOf, quotaSettingChanges } from '@leasehold/protocol'
import type { HttpClient } from '../../api/http-client.js'
import { isKnownTimeZone } from '../../io/zoned-time.js'
import { endingOf, hasUsage, keepsRecords, removedPlanWarnings, wouldEraseText } from '../quota/records.js'
import type { PlanContext } from './changes.js'
import type { QuotaChange } from './quota-model.js'

export async function checkLosses(
  http: HttpClient,
  changes: readonly QuotaChange[],
  context: PlanContext,
): Promise<void> {
  // A property of the cluster, so it is read at most once.
  let keepsUsage: boolean | undefined
  for (const change of changes) {
    checkAllowances(change, context)
    if (change.before?.perKey && !change.after?.perKey) {
      keepsUsage ??= await keepsRecords(http, change.name, context.format)
      await checkUsage(http, change, keepsUsage, context)
    }
    for (const message of await removedPlanWarnings(http, change, keepsUsage === true))
      warnOrReport(change, message, 'plans', context)
  }
}

function warnOrReport(change: QuotaChange, message: string, field: string, { strict, warn }: PlanContext): void {
  if (strict) change.report(message, field)
  else warn(`quota ${change.name}: ${message}`)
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
  keepsUsage: boolean,
  context: PlanContext,
): Promise<void> {
  const { name, before, report } = change
  if (!keepsUsage && (await hasUsage(http, name, context.format)))
    return report(wouldEraseText(name, endingOf(change)), 'per-key')
  if (periodsOf(before!).length === 0) return
  const effect = keepsUsage
    ? `stops counting usage; what is recorded stays readable with "leasehold quota usage ${name}" until its windows expire`
    : 'stops counting usage, of which it has none now, and erases any anchors of its keys'
  warnOrReport(change, `${endingOf(change)} ${effect}`, 'per-key', context)
}
