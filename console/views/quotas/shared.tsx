/** A shared quota: its level, the rate at which its tokens are spent, and its place in the hierarchy. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { path } from '../../api/request.js'
import { type Poll, usePoll } from '../../api/use-poll.js'
import { Chart } from '../../ui/chart.js'
import { formatNumber } from '../../ui/format.js'
import { Card, Stat, Stats } from '../../ui/layout.js'
import { Hierarchy } from './hierarchy.js'
import { burstOf, formatLimit, formatRate, type Quota, sustainedPerS } from './model.js'
import { SPAN_MS_MIN, useSamples } from './use-samples.js'

export function SharedQuota({ quota, poll }: { quota: Quota; poll: Poll<Quota> }): JSX.Element {
  const usage = usePoll<Body<'Usage'>>(path`quotas/${quota.name}/usage`)
  const rates = useSamples(usage, ({ spentPerS }) => spentPerS)
  const levels = useSamples(poll, ({ available }) => available)
  const [limit, burst] = [sustainedPerS(quota.bandwidths), burstOf(quota.bandwidths)]
  const spent = usage.data?.spentPerS
  return (
    <>
      <Stats>
        <Stat label="Limit" note={`Burst of ${formatNumber(burst)}`}>
          {formatLimit(quota.bandwidths)}
        </Stat>
        <Stat label="Spent" note={spent !== undefined && `${Math.round((100 * spent) / limit)}% of the limit`}>
          {spent === undefined ? '…' : formatRate(spent)}
        </Stat>
        <Stat label="Available" note="Tokens in the bucket">
          {formatNumber(quota.available)}
        </Stat>
        <Stat label="Prefetched" note="Held by members and clients">
          {formatNumber(quota.outstanding)}
        </Stat>
      </Stats>
      <div class="columns">
        <Card title="Rate" note="10 s average; denied takes are not counted">
          <Chart
            label="Tokens spent per second"
            unit="/s"
            times={rates.times}
            spanMs={SPAN_MS_MIN}
            series={[
              { label: 'Spent', tone: 'info', style: 'area', values: rates.values },
              { label: 'Limit', tone: 'bad', style: 'dashed', values: rates.times.map(() => limit) },
            ]}
          />
        </Card>
        <Card title="Level" note="Since this page was opened">
          <Chart
            label="Available tokens"
            times={levels.times}
            spanMs={SPAN_MS_MIN}
            series={[
              { label: 'Available', tone: 'good', style: 'area', values: levels.values },
              { label: 'Burst', tone: 'info', style: 'dotted', values: levels.times.map(() => burst) },
            ]}
          />
        </Card>
      </div>
      <Hierarchy quota={quota} />
    </>
  )
}
