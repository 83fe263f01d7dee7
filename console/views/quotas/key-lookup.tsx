/** Looks up one key of a per-key quota: its denials, waiting takes, limits, plan and block. A lookup takes no tokens. */
import type { Body } from '@leasehold/server/bodies'
import { Fragment, type JSX } from 'preact'
import { useState } from 'preact/hooks'
import { ApiError, path, query, request } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { setParams } from '../../app/route.js'
import { formatDuration, formatNumber, formatTime, visible } from '../../ui/format.js'
import { Card, Empty } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge } from '../../ui/notice.js'
import { Search } from '../../ui/search.js'
import { Text } from '../../ui/text.js'
import { BlockAction, ResetAction } from './actions.js'
import {
  fitsInPath,
  formatCounted,
  formatPlan,
  hasAllowances,
  hasPlans,
  planOf,
  type Quota,
  type Top,
} from './model.js'
import { DenialBadges, Level, QuotaLink, Waiting } from './parts.js'

type KeyState = Body<'KeyState'>

export function KeyLookup({ quota, quotaKey }: { quota: Quota; quotaKey: string | undefined }): JSX.Element {
  return (
    <Card title="Look up a key">
      <div class="quota-lookup">
        <Search
          allowsSpaces
          label="Key"
          placeholder="Customer or address"
          value={quotaKey}
          onChange={(key) => setParams({ key })}
        />
        {!quotaKey && <Empty title="Is a customer being limited?">Type their key, or select one from a list.</Empty>}
        {quotaKey && <KeyUnderPlan key={quotaKey} {...{ quota, quotaKey }} />}
      </div>
    </Card>
  )
}

interface Props {
  readonly quota: Quota
  readonly quotaKey: string
}

interface KeyProps extends Props {
  readonly top: Top | undefined
  /** The plan to read the key under, as if a take named it. Null is the default limit, and undefined is not known yet. */
  readonly under: string | null | undefined
}

/** Without an assigned plan, a key's limits depend on the plan that its takes name. */
function KeyUnderPlan({ quota, quotaKey }: Props): JSX.Element {
  const { data: top, error } = usePoll<Top>(path`quotas/${quota.name}/top` + query({ key: quotaKey }))
  const [chosen, choose] = useState<string | null | undefined>(undefined)
  const { plan: assigned, deniedPlan = null } = top?.keys[0] ?? {}
  const plans = Object.keys(quota.plans ?? {})
  const isOpen = hasPlans(quota) && assigned === undefined && !quota.keys.some(([key]) => key === quotaKey)
  const wanted = chosen === undefined ? deniedPlan : chosen
  const plan = isOpen && wanted !== null && plans.includes(wanted) ? wanted : null
  // Showing the default limit meanwhile would make a throttled key look healthy.
  const isLoading = isOpen && top === undefined && error === undefined
  const props = { quota, quotaKey, top, under: isLoading ? undefined : plan }
  return (
    <>
      {isOpen && !isLoading && (
        <div class="quota-under-plan">
          <label>
            Show under plan{' '}
            <select value={plan ?? ''} onChange={({ currentTarget }) => choose(currentTarget.value || null)}>
              <option value="">Default</option>
              {plans.map((name) => (
                <option key={name} value={name}>
                  {name}
                </option>
              ))}
            </select>
          </label>
          <span class="muted">{planReason(deniedPlan, chosen !== undefined)}</span>
        </div>
      )}
      {fitsInPath(quotaKey) ? <Key {...props} /> : <DotKey {...props} />}
    </>
  )
}

function planReason(deniedPlan: string | null, isChosen: boolean): string {
  if (deniedPlan !== null) return `Its last denied take named ${deniedPlan}.`
  return isChosen ? 'This assigns nothing.' : 'The default limit is assumed. Its takes may name a plan.'
}

function Key({ quota, quotaKey, top, under }: KeyProps): JSX.Element {
  const { name } = quota
  const resource = path`quotas/${name}/keys/${quotaKey}` + query({ plan: under })
  const poll = usePoll<KeyState>(under === undefined ? null : resource)
  const recent = top?.keys[0]
  const isIdle =
    recent !== undefined &&
    recent.ratePerS <= recent.errorPerS &&
    recent.denied + recent.shadowDenied === 0 &&
    !recent.waiting
  const redirect = quota.keys.find(([key]) => key === quotaKey)?.[1]
  // Every string is a valid key with a full bucket, so a typo would look like a healthy customer.
  const isUnused = isIdle && redirect === undefined && poll.data !== undefined && looksUnused(poll.data)
  return (
    <Loaded poll={poll}>
      {({ remaining, limit, resetMs, limits = [], plan, anchor, blockedMs, pausedMs }) => (
        <>
          <dl>
            <dt>Denials</dt>
            <dd>
              {recent === undefined ? '…' : <DenialBadges {...recent} error={top!.deniedError} />}
              <span class="muted">{formatCounted(top)}</span>
            </dd>
            <dt>Waiting</dt>
            <dd>{recent === undefined ? '…' : <Waiting waiting={recent.waiting} />}</dd>
            <dt>Remaining</dt>
            <dd>
              {blockedMs !== undefined && <Badge tone="bad">Blocked for {formatDuration(blockedMs)}</Badge>}
              {pausedMs !== undefined && <Badge tone="bad">Paused</Badge>}
              {(blockedMs ?? pausedMs) === undefined && isUnused && (
                <>
                  <Badge>No sign of use</Badge>
                  <span class="muted">It has all its tokens, and no recent takes are known. Check the spelling.</span>
                </>
              )}
              {(blockedMs ?? pausedMs) === undefined && !isUnused && (
                <>
                  <Level tokens={remaining} burst={limit} />
                  {limits.length === 0 && <Usage {...{ remaining, limit, resetMs }} />}
                </>
              )}
            </dd>
            {limits.map((one) => (
              <Fragment key={one.name}>
                <dt>{one.kind === 'rate' ? `Rate per ${one.name}` : `This ${one.name}`}</dt>
                <dd>
                  <Level tokens={one.remaining} burst={one.limit} />
                  <Usage {...one} />
                </dd>
              </Fragment>
            ))}
            {anchor !== undefined && (
              <>
                <dt>Months start</dt>
                <dd>On day {anchor}</dd>
              </>
            )}
            <dt>{redirect === undefined ? 'Plan' : 'Takes from'}</dt>
            {redirect === undefined ? (
              <dd>
                {plan === null ? 'None assigned' : <Text>{plan}</Text>}
                <span class="muted">{formatPlan(planOf(quota, plan ?? under))}</span>
              </dd>
            ) : (
              <dd>
                <QuotaLink name={redirect} />
              </dd>
            )}
          </dl>
          <div class="actions">
            {redirect === undefined && <ResetAction name={name} quotaKey={quotaKey} hasUsage={hasAllowances(quota)} />}
            <BlockAction name={name} quotaKey={quotaKey} isBlocked={blockedMs !== undefined} />
          </div>
        </>
      )}
    </Loaded>
  )
}

const looksUnused = ({ plan, anchor, remaining, limit, limits = [] }: KeyState): boolean =>
  plan === null && anchor === undefined && remaining >= limit && limits.every(({ used }) => !used)

type UsageProps = Pick<Body<'LimitState'>, 'remaining' | 'limit' | 'resetMs' | 'used' | 'resetAtMs'>

/** A rate has used the tokens that have not refilled yet. Only an allowance resets at a fixed time. */
function Usage({ remaining, limit, resetMs, used = limit - remaining, resetAtMs }: UsageProps): JSX.Element {
  const wait = formatDuration(resetMs)
  const reset = resetAtMs === undefined ? `, full in ${wait}` : `, resets in ${wait} (${formatTime(resetAtMs)})`
  return <span class="muted">{`· ${formatNumber(used)} used${resetMs > 0 ? reset : ''}`}</span>
}

/** A key that cannot be in a path is read with a peek, which has the key in its body. */
function DotKey({ quota: { name }, quotaKey: key, under }: KeyProps): JSX.Element {
  const load = async (signal: AbortSignal): Promise<string> => {
    try {
      const body = { key, peek: true, ...(under && { plan: under }) }
      const { remaining, limit } = await request<Body<'Taken'>>('POST', path`quotas/${name}/take`, { body, signal })
      return `${formatNumber(remaining)} of ${formatNumber(limit)} tokens remain.`
    } catch (error) {
      if (error instanceof ApiError && error.code === 'QUOTA_EXCEEDED') return `Denied: ${visible(error.message)}.`
      throw error
    }
  }
  return (
    <Loaded poll={usePoll(under === undefined ? null : `peek ${key} ${under ?? ''}`, { load })}>
      {(sentence) => <p>{sentence} A URL cannot contain this key, so reset or block it with the client library.</p>}
    </Loaded>
  )
}
