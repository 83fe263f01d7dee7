/** Looks up one key of a per-key quota: its remaining tokens, plan and block. A lookup takes no tokens. */
import type { Body } from '@leasehold/server/bodies'
import { Fragment, type JSX } from 'preact'
import { ApiError, path, request } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { setParams } from '../../app/route.js'
import { formatDuration, formatNumber, visible } from '../../ui/format.js'
import { Card, Empty } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge } from '../../ui/notice.js'
import { Search } from '../../ui/search.js'
import { Text } from '../../ui/text.js'
import { BlockAction, ResetAction } from './actions.js'
import { fitsInPath, formatPlan, hasAllowances, planOf, type Quota } from './model.js'
import { Level, QuotaLink } from './parts.js'

type KeyState = Body<'KeyState'>

export function KeyLookup({
  quota,
  quotaKey,
  isTopKey,
}: {
  quota: Quota
  quotaKey: string | undefined
  isTopKey: boolean
}): JSX.Element {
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
        {!quotaKey && (
          <Empty title="Is a customer being limited?">Type their key, or select one of the top keys.</Empty>
        )}
        {quotaKey &&
          (fitsInPath(quotaKey) ? <Key {...{ quota, quotaKey, isTopKey }} /> : <DotKey {...{ quota, quotaKey }} />)}
      </div>
    </Card>
  )
}

interface Props {
  readonly quota: Quota
  readonly quotaKey: string
}

function Key({ quota, quotaKey, isTopKey }: Props & { isTopKey: boolean }): JSX.Element {
  const { name } = quota
  const poll = usePoll<KeyState>(path`quotas/${name}/keys/${quotaKey}`)
  const redirect = quota.keys.find(([key]) => key === quotaKey)?.[1]
  // Every string is a valid key with a full bucket, so a typo would look like a healthy customer.
  const isUnused = !isTopKey && redirect === undefined && poll.data !== undefined && looksUnused(poll.data)
  return (
    <Loaded poll={poll}>
      {({ remaining, limit, resetMs, limits = [], plan, anchor, blockedMs, pausedMs }) => (
        <>
          <dl>
            <dt>Remaining</dt>
            <dd>
              {blockedMs !== undefined && <Badge tone="bad">Blocked for {formatDuration(blockedMs)}</Badge>}
              {pausedMs !== undefined && <Badge tone="bad">Paused</Badge>}
              {(blockedMs ?? pausedMs) === undefined && isUnused && (
                <>
                  <Badge>No sign of use</Badge>
                  <span class="muted">It has all its tokens, and it is not a top key. Check the spelling.</span>
                </>
              )}
              {(blockedMs ?? pausedMs) === undefined && !isUnused && (
                <>
                  <Level tokens={remaining} burst={limit} />
                  {resetMs > 0 && limits.length === 0 && <span class="muted">full in {formatDuration(resetMs)}</span>}
                </>
              )}
            </dd>
            {limits.map((one) => (
              <Fragment key={one.name}>
                <dt>{one.kind === 'rate' ? `Rate per ${one.name}` : `This ${one.name}`}</dt>
                <Limit {...one} />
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
                <span class="muted">{formatPlan(planOf(quota, plan))}</span>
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

function Limit({ remaining, limit, resetMs, used }: Body<'LimitState'>): JSX.Element {
  const time = formatDuration(resetMs)
  return (
    <dd>
      <Level tokens={remaining} burst={limit} />
      {used !== undefined && <span class="muted">{`${formatNumber(used)} used, resets in ${time}`}</span>}
      {used === undefined && resetMs > 0 && <span class="muted">full in {time}</span>}
    </dd>
  )
}

/** A key that cannot be in a path is read with a peek, which has the key in its body. */
function DotKey({ quota: { name }, quotaKey: key }: Props): JSX.Element {
  const load = async (signal: AbortSignal): Promise<string> => {
    try {
      const body = { key, peek: true }
      const { remaining, limit } = await request<Body<'Taken'>>('POST', path`quotas/${name}/take`, { body, signal })
      return `${formatNumber(remaining)} of ${formatNumber(limit)} tokens remain.`
    } catch (error) {
      if (error instanceof ApiError && error.code === 'QUOTA_EXCEEDED') return `Denied: ${visible(error.message)}.`
      throw error
    }
  }
  return (
    <Loaded poll={usePoll(`peek ${key}`, { load })}>
      {(sentence) => <p>{sentence} A URL cannot contain this key, so reset or block it with the client library.</p>}
    </Loaded>
  )
}
