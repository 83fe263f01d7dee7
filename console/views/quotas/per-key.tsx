/** A per-key quota: which keys request the most, which are over their limit or blocked, and its plans. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { path, query } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { href, type ViewProps } from '../../app/route.js'
import { Chart } from '../../ui/chart.js'
import { formatDuration, formatNumber } from '../../ui/format.js'
import { Card, Empty, Meter } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge } from '../../ui/notice.js'
import { Pager, Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { BlockAction, useMayControl } from './actions.js'
import { KeyLookup } from './key-lookup.js'
import {
  burstOf,
  formatPlan,
  formatRate,
  hasAllowances,
  isOverLimit,
  planOf,
  type Quota,
  type Top,
  type TopKey,
} from './model.js'
import { SPAN_MS_MIN, useSamples } from './use-samples.js'

const TOP_KEYS = 10
const BLOCKS = { pageSize: 20, intervalMs: 6_000 }

type Blocks = Body<'Blocks'>

export function PerKeyQuota({ quota, params }: ViewProps & { quota: Quota }): JSX.Element {
  const top = usePoll<Top>(path`quotas/${quota.name}/top?limit=${TOP_KEYS}`)
  const total = useSamples(top, ({ totalPerS }) => totalPerS)
  const over = useSamples(top, ({ keys }) =>
    keys.reduce((sum, key) => sum + (isOverLimit(quota, key) ? key.ratePerS : 0), 0),
  )
  return (
    <>
      <Card title="Top keys" note="Tokens requested, admitted or not, averaged over about a minute">
        <Loaded poll={top}>{(data) => <TopKeys quota={quota} top={data} />}</Loaded>
      </Card>
      <div class="columns">
        <Card title="Requested" note="Since this page was opened">
          <Chart
            label="Tokens requested per second"
            unit="/s"
            height={140}
            times={total.times}
            spanMs={SPAN_MS_MIN}
            series={[
              { label: 'All keys', tone: 'info', style: 'area', values: total.values },
              { label: 'Top keys over their limit', tone: 'bad', style: 'dashed', values: over.values },
            ]}
          />
        </Card>
        <KeyLookup
          quota={quota}
          quotaKey={params.key}
          isTopKey={top.data?.keys.some(({ key }) => key === params.key) ?? false}
        />
      </div>
      <div class="columns">
        <Plans quota={quota} />
        <BlockedKeys name={quota.name} after={params.after} />
      </div>
    </>
  )
}

function KeyLink({ name, quotaKey }: { name: string; quotaKey: string }): JSX.Element {
  const reveal = (): void => document.querySelector('.quota-lookup')?.scrollIntoView({ block: 'center' })
  return (
    <a href={href('quotas', { name, key: quotaKey })} onClick={reveal}>
      <Text>{quotaKey}</Text>
    </a>
  )
}

function TopKeys({ quota, top: { keys, totalPerS } }: { quota: Quota; top: Top }): JSX.Element {
  const { name } = quota
  const mayControl = useMayControl(name)
  if (keys.length === 0)
    return (
      <Empty title="No recent takes" command={`leasehold quota take ${name} --key customer-1`}>
        Keys appear here once they request tokens.
      </Empty>
    )
  const share = ({ ratePerS }: TopKey): number => Math.min(1, ratePerS / totalPerS || 0)
  return (
    <Table
      label="Top keys"
      rows={keys}
      rowKey={({ key }) => key}
      columns={[
        { title: 'Key', cell: ({ key }) => <KeyLink name={name} quotaKey={key} /> },
        { title: 'State', cell: (row) => <KeyBadge quota={quota} row={row} /> },
        { title: 'Requested', cell: ({ ratePerS }) => formatRate(ratePerS) },
        {
          title: 'Limit',
          cell: ({ plan }) => (
            <>
              {formatPlan(planOf(quota, plan))} <span class="muted">{plan}</span>
            </>
          ),
        },
        {
          title: 'Share',
          cell: (row) => (
            <Meter fraction={share(row)} tone={isOverLimit(quota, row) ? 'bad' : 'info'}>
              {Math.round(100 * share(row))}%
            </Meter>
          ),
        },
        mayControl && {
          title: 'Actions',
          kind: 'actions',
          cell: ({ key, blockedMs }) => <BlockAction name={name} quotaKey={key} isBlocked={blockedMs !== undefined} />,
        },
      ]}
    />
  )
}

function KeyBadge({ quota, row }: { quota: Quota; row: TopKey }): JSX.Element {
  if (row.blockedMs !== undefined) return <Badge tone="bad">Blocked</Badge>
  if (quota.pausedMs !== undefined) return <Badge tone="bad">Paused</Badge>
  if (!isOverLimit(quota, row)) {
    // The top keys have only rates, and a key may have used up its allowance.
    if (!hasAllowances(quota)) return <Badge tone="good">Within limit</Badge>
    return <Badge>{planOf(quota, row.plan).bandwidths.length > 0 ? 'Within rate' : 'No rate limit'}</Badge>
  }
  // The takes of a key without an assigned plan may name one, which the API does not report.
  const isCertain = row.plan !== undefined || Object.keys(quota.plans ?? {}).length === 0
  return <Badge tone="bad">{isCertain ? 'Over limit' : 'Over default limit'}</Badge>
}

function Plans({ quota }: { quota: Quota }): JSX.Element {
  const zone = hasAllowances(quota) ? `. Calendar windows are in ${quota.timeZone ?? 'UTC'}` : ''
  const burst = (plan: string | null): string => {
    const { bandwidths } = planOf(quota, plan)
    return bandwidths.length > 0 ? formatNumber(burstOf(bandwidths)) : 'No limit'
  }
  return (
    <Card title="Plans" note={`A key's assigned plan overrides the one that a take names${zone}`}>
      <Table
        label="Plans"
        rows={[null, ...Object.keys(quota.plans ?? {})]}
        rowKey={(plan) => plan ?? ''}
        columns={[
          { title: 'Plan', cell: (plan) => (plan === null ? 'Default' : <Text>{plan}</Text>) },
          { title: 'Limit per key', cell: (plan) => formatPlan(planOf(quota, plan)) },
          { title: 'Burst', kind: 'number', cell: burst },
        ]}
      />
    </Card>
  )
}

function BlockedKeys({ name, after }: { name: string; after: string | undefined }): JSX.Element {
  const mayControl = useMayControl(name)
  const poll = usePoll<Blocks>(path`quotas/${name}/blocks` + query({ after, limit: BLOCKS.pageSize }), BLOCKS)
  return (
    <Card title="Blocked keys">
      <Loaded poll={poll}>
        {({ blocks, next }) => (
          <>
            {blocks.length === 0 ? (
              <Empty title="No blocked keys">A block rejects every take for one key, for a set time.</Empty>
            ) : (
              <Table
                label="Blocked keys"
                rows={blocks}
                rowKey={({ key }) => key}
                columns={[
                  { title: 'Key', cell: ({ key }) => <KeyLink name={name} quotaKey={key} /> },
                  { title: 'Ends in', cell: ({ blockedMs }) => formatDuration(blockedMs) },
                  mayControl && {
                    title: 'Actions',
                    kind: 'actions',
                    cell: ({ key }) => <BlockAction name={name} quotaKey={key} isBlocked />,
                  },
                ]}
              />
            )}
            <Pager after={after} next={next} />
          </>
        )}
      </Loaded>
    </Card>
  )
}
