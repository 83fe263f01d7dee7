/** The current holders of a lease, and its wait queue. */

import { LIMITS, shownStateOf } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { path, query, request } from '../../api/request.js'
import { type Poll, usePoll } from '../../api/use-poll.js'
import { useMay } from '../../app/identity.js'
import { setParams, type ViewProps } from '../../app/route.js'
import { Action } from '../../ui/action.js'
import { formatNumber, formatTime } from '../../ui/format.js'
import { Card } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge } from '../../ui/notice.js'
import { Needs } from '../../ui/roles.js'
import { Search } from '../../ui/search.js'
import { Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { type Holder, HolderTimeLeft, type Lease, StateBadge, startMsOf, TimeLeft } from './holder.js'
import { offsetOf, PAGE_SIZE, Pages } from './pages.js'
import { Since } from './since.js'
import type { Span } from './spans.js'

type Waiter = Body<'Waiters'>['waiters'][number]

export function Holders({
  lease,
  readAt,
  spans,
  params,
}: { lease: Lease; readAt: number; spans: readonly Span[] } & ViewProps): JSX.Element {
  const { name, holders, holderCount } = lease
  const mayRevoke = useMay()('lease:operate', name)
  const matching = holders.filter(({ holder }) => holder.includes(params.holder ?? ''))
  const offset = offsetOf(params.holders, matching.length)
  const since = (holder: Holder): string => {
    const startMs = startMsOf(holder, spans)
    return startMs === null ? 'unknown' : formatTime(startMs)
  }
  const slots = Math.min(...holders.map((holder) => holder.slots))
  const part = holders.length < holderCount ? `; the oldest ${formatNumber(holders.length)} are listed` : ''
  const note = slots === 1 ? 'exclusive lock' : `${formatNumber(holderCount)} of ${formatNumber(slots)} slots${part}`
  const search = (holderCount > PAGE_SIZE || params.holder !== undefined) && (
    <Search label="Find a holder" value={params.holder} onChange={(holder) => setParams({ holder, holders: null })} />
  )
  return (
    <Card title="Holders" note={note} actions={search}>
      <Table
        label="Holders"
        rows={matching.slice(offset, offset + PAGE_SIZE)}
        rowKey={({ token }) => token}
        columns={[
          {
            title: 'Holder',
            cell: ({ holder, meta }) => (
              <>
                <Text>{holder}</Text>
                {meta !== null && (
                  <div class="muted lease-meta">
                    <Text>{meta}</Text>
                  </div>
                )}
              </>
            ),
          },
          // The page's summary has the token of a sole holder.
          holders.length > 1 && { title: 'Token', kind: 'number', cell: ({ token }) => token },
          holders.some(({ slots }) => slots > 1) && { title: 'Slot', kind: 'number', cell: ({ slot }) => slot },
          holders.length > 1 && { title: 'State', cell: (holder) => <StateBadge state={shownStateOf(holder)} /> },
          { title: 'Since', cell: since },
          { title: 'Time left', cell: (holder) => <HolderTimeLeft holder={holder} readAt={readAt} /> },
          mayRevoke && {
            title: 'Actions',
            kind: 'actions',
            cell: (holder) => holder.state !== 'delayed' && <Revoke name={name} holder={holder} />,
          },
        ]}
      />
      {matching.length === 0 && <p class="empty">No {part && 'listed '}holder's name contains this text.</p>}
      <Needs verb="lease:operate" name={name} to="revoke a grant" />
      <Pages param="holders" offset={offset} count={matching.length} />
    </Card>
  )
}

/** The request names the token, so it cannot end a grant that began after the user looked. */
function Revoke({ name, holder: grant }: { name: string; holder: Holder }): JSX.Element {
  const { holder, token } = grant
  return (
    <Action
      label="Revoke"
      name={name}
      done={
        <>
          Revoked token {token} of <Text>{holder}</Text>.
        </>
      }
      run={({ idempotencyKey }) =>
        request('DELETE', path`leases/${name}` + query({ token }), { headers: { 'idempotency-key': idempotencyKey } })
      }
    >
      This ends the grant of <Text>{holder}</Text> with token {token}, and no other.{' '}
      {shownStateOf(grant) === 'kept'
        ? 'Its run has ended, and the next caller can then run the job again.'
        : 'The holder may keep working until it notices, possibly after its successor has started.'}
      {shownStateOf(grant) === 'held' &&
        ' If it was acquired with a lock-delay, no waiter gets the lease until that delay has passed.'}
    </Action>
  )
}

type WaitersPoll = Poll<Body<'Waiters'>>

/** Polls the queue up to the page that is shown, while the lease has waiters. */
export function useWaiters(lease: Lease | undefined, params: ViewProps['params']): WaitersPoll {
  const count = Math.min(lease?.waiters ?? 0, LIMITS.pageMax)
  const limit = offsetOf(params.waiters, count) + PAGE_SIZE
  return usePoll(count === 0 ? null : path`leases/${lease!.name}/waiters` + query({ limit }))
}

export function Waiters({ lease, poll, params }: { lease: Lease; poll: WaitersPoll } & ViewProps): JSX.Element {
  const count = Math.min(lease.waiters, LIMITS.pageMax)
  const offset = offsetOf(params.waiters, count)
  const part = count < lease.waiters ? `; ${formatNumber(count)} of ${formatNumber(lease.waiters)} are listed` : ''
  const nobody = <p class="empty">Nobody is waiting.</p>
  const table = (waiters: readonly Waiter[]): JSX.Element => (
    <Table
      label="Waiters"
      rows={waiters.slice(offset)}
      rowKey={(_, index) => index}
      columns={[
        {
          title: 'Waiter',
          cell: ({ holder, connected }, index) => (
            <span class="lease-waiter">
              <span class="lease-position">{offset + index + 1}</span>
              <span>
                <Text>{holder}</Text> {!connected && <Badge tone="warn">Disconnected</Badge>}
              </span>
            </span>
          ),
        },
        waiters.some(({ priority }) => priority !== 0) && {
          title: 'Priority',
          kind: 'number',
          cell: ({ priority }) => priority,
        },
        waiters.some(({ slots }) => slots > 1) && {
          title: 'Slots',
          kind: 'number',
          cell: ({ slots }) => formatNumber(slots),
        },
        { title: 'Waited', kind: 'number', cell: ({ waitingSince }) => <Since at={waitingSince} /> },
        {
          title: 'Gives up in',
          kind: 'number',
          // An unlimited wait always reports the maximum.
          cell: ({ remainingMs }) =>
            remainingMs === LIMITS.waitMsMax ? (
              '1 h or more'
            ) : (
              <TimeLeft remainingMs={remainingMs} readAt={poll.requestedAt} />
            ),
        },
      ]}
    />
  )
  return (
    <Card title="Waiters" note={count > 1 && `next first${part}`}>
      {count === 0 ? (
        nobody
      ) : (
        <Loaded poll={poll} missing={['LEASE_NOT_FOUND', nobody]}>
          {({ waiters }) => (waiters.length === 0 ? nobody : table(waiters))}
        </Loaded>
      )}
      <Pages param="waiters" offset={offset} count={count} />
    </Card>
  )
}
