/** What one key has used in one window. Every number has a label that says which way it counts. */
import { billableTokens } from '@leasehold/protocol'
import type { ComponentChildren, JSX } from 'preact'
import { formatNumber } from '../../../ui/format.js'
import { Card } from '../../../ui/layout.js'
import { Badge } from '../../../ui/notice.js'
import { Table } from '../../../ui/table.js'
import { Level } from '../parts.js'
import type { Balance, UsageRow, Zone } from './model.js'
import { PlanName, Scrollable, WindowDates } from './parts.js'

interface Props {
  readonly title: string
  readonly row: UsageRow
  readonly zone: Zone
  /** Only for a window that limits the key now. `balance` is null if the plan has no allowance for its period. */
  readonly under?: { readonly plan: string | null; readonly balance: Balance | null } | undefined
}

export function WindowCard({ title, row, zone, under }: Props): JSX.Element {
  const { used, reserved, granted, cleared, clearedReserved, plans } = row
  const billable = billableTokens(row)
  const note = (
    <>
      <WindowDates row={row} zone={zone} />, {zone.name}
    </>
  )
  const clearedNote = `Moved out of used by resets${clearedReserved > 0 ? `; ${formatNumber(clearedReserved)} still reserved` : ''}`
  return (
    <Card title={title} note={note}>
      {under?.balance && <Progress {...under.balance} />}
      <dl class="usage-figures">
        <Figure
          label="Used"
          value={used}
          note={plans.length === 1 && used > 0 ? <Under plan={plans[0]!.plan} /> : 'Tokens'}
        />
        {under && <Left {...under} granted={granted} />}
        <Figure label="Reserved" value={reserved} note="Part of used, and not settled yet" />
        <Figure label="Granted" value={granted} note="Extra tokens for this window" />
        {cleared > 0 && <Figure label="Cleared" value={cleared} note={clearedNote} />}
        {billable !== used && (
          <Figure
            label="Billable"
            value={billable}
            note={cleared > 0 ? 'Used and cleared, less reserved' : 'Used, less reserved'}
          />
        )}
      </dl>
      {(plans.length > 1 || (plans.length === 1 && used === 0)) && <Shares title={title} row={row} />}
    </Card>
  )
}

function Figure(props: { label: string; value: number | string; note: ComponentChildren }): JSX.Element {
  const { label, value, note } = props
  return (
    <div>
      <dt class="muted">{label}</dt>
      <dd class="value">{typeof value === 'number' ? formatNumber(value) : value}</dd>
      <dd class="muted">{note}</dd>
    </div>
  )
}

function Under({ plan }: { plan: string | null }): JSX.Element {
  return <>Under {plan === null ? 'the default limit' : <PlanName plan={plan} />}</>
}

function Left({ plan, balance, granted }: NonNullable<Props['under']> & { granted: number }): JSX.Element {
  if (balance === null) return <Figure label="Left" value="No limit" note={<Under plan={plan} />} />
  const note = (
    <>
      <Under plan={plan} />, which allows {formatNumber(balance.limit - granted)}
    </>
  )
  return <Figure label="Left" value={balance.left} note={note} />
}

function Progress({ limit, left, over }: Balance): JSX.Element {
  return (
    <div class="usage-progress">
      <Level left={left} limit={limit} />
      {left === 0 && <Badge tone="bad">{over > 0 ? `${formatNumber(over)} over the limit` : 'Used up'}</Badge>}
    </div>
  )
}

function Shares({ title, row: { plans, cleared } }: Pick<Props, 'title' | 'row'>): JSX.Element {
  const label = `${title}, by plan`
  return (
    <Scrollable label={label}>
      <Table
        label={label}
        rows={plans}
        rowKey={({ plan }) => plan ?? ''}
        columns={[
          { title: 'Plan', cell: ({ plan }) => <PlanName plan={plan} /> },
          { title: 'Used', kind: 'number', cell: (one) => formatNumber(one.used) },
          { title: 'Reserved', kind: 'number', cell: (one) => formatNumber(one.reserved) },
          cleared > 0 && { title: 'Cleared', kind: 'number', cell: (one) => formatNumber(one.cleared) },
          { title: 'Billable', kind: 'number', cell: (one) => formatNumber(billableTokens(one)) },
        ]}
      />
    </Scrollable>
  )
}
