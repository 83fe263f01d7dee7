/** The quotas that have recently denied takes, most denied first. Renders nothing if there are known to be none. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { useContext } from 'preact/hooks'
import { query } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { IdentityContext } from '../../app/identity.js'
import { formatNumber, formatTime } from '../../ui/format.js'
import { Card } from '../../ui/layout.js'
import { Table } from '../../ui/table.js'
import { formatPlan } from './model.js'
import { DenialBadges, QuotaBadges, QuotaLink } from './parts.js'
import { IncompleteCounts } from './takes.js'

const INTERVAL_MS = 6_000

export function ThrottledQuotas({
  limit = 5,
  prefix,
}: {
  limit?: number
  prefix?: string | undefined
}): JSX.Element | null {
  const { access, rules } = useContext(IdentityContext)
  const mayRead = access === 'off' || rules.some(({ verbs }) => verbs.includes('quota:read'))
  const resource = `quotas${query({ order: 'denied', prefix, limit: limit + 1 })}`
  const { data } = usePoll<Body<'QuotaPage'>>(mayRead ? resource : null, { intervalMs: INTERVAL_MS })
  if (data === undefined) return null
  if (data.quotas.length === 0)
    return data.completeSince === undefined ? null : (
      <Card title="Throttling">
        <p class="muted">
          No denials since {formatTime(data.completeSince)}. Earlier counts are incomplete after a restart.
        </p>
      </Card>
    )
  const note =
    data.quotas.length > limit ? `The ${limit} most denied in the last 5 minutes` : 'Takes in the last 5 minutes'
  return (
    <Card title="Throttling" note={note}>
      <IncompleteCounts of={data} />
      <Table
        label="Throttling"
        rows={data.quotas.slice(0, limit)}
        rowKey={({ name }) => name}
        columns={[
          { title: 'Quota', cell: ({ name }) => <QuotaLink name={name} /> },
          { title: 'Denials', cell: ({ takes }) => <DenialBadges {...takes!} /> },
          { title: 'Admitted', cell: ({ takes }) => formatNumber(takes!.admitted) },
          { title: 'Limit', cell: formatPlan },
          { title: 'State', cell: (quota) => <QuotaBadges quota={quota} /> },
        ]}
      />
    </Card>
  )
}
