/** The Leases view: the list, or with `?name=`, one lease. */

import { checkName, checkPrefix } from '@leasehold/protocol'
import type { ListPage } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { query } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { useMay } from '../../app/identity.js'
import { href, setParams, type ViewProps } from '../../app/route.js'
import { formatNumber, visible } from '../../ui/format.js'
import { Card, Empty, Page } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Search } from '../../ui/search.js'
import { Pager, Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { LeaseDetail } from './detail.js'
import { HolderTimeLeft, type Lease, StateBadge } from './holder.js'

const PAGE_SIZE = 50

export function Leases({ params }: ViewProps): JSX.Element {
  const { name } = params
  if (name === undefined) return <LeaseList params={params} />
  const problem = findProblem(checkName, name, 'A name')
  return problem === null ? (
    <LeaseDetail name={name} params={params} />
  ) : (
    <Page title={name} parent={{ title: 'Leases', href: href('leases') }}>
      <Empty title="No lease can have this name">{problem}.</Empty>
    </Page>
  )
}

function findProblem(check: typeof checkName, value: string, field: string): string | null {
  try {
    check(value, field)
    return null
  } catch (error) {
    return visible((error as Error).message)
  }
}

function LeaseList({ params: { prefix = '', after } }: ViewProps): JSX.Element {
  const may = useMay()
  const problem = findProblem(checkPrefix, prefix, 'A prefix')
  const resource = problem === null ? `leases${query({ prefix, after, limit: PAGE_SIZE })}` : null
  const poll = usePoll<ListPage<'leases'>>(resource)
  const isName = findProblem(checkName, prefix, 'name') === null
  const isUnlisted =
    after === undefined && (poll.data ? poll.data.leases[0]?.name !== prefix : poll.error !== undefined)
  const search = (
    <Search
      label="Search by prefix"
      value={prefix}
      onChange={(value) => setParams({ prefix: value.trim(), after: null })}
    />
  )
  return (
    <Page title="Leases" actions={search}>
      <Card title="Current leases" note="in name order">
        {problem !== null ? (
          <Empty title="No lease name starts like this">{problem}. Type the start of a name, without wildcards.</Empty>
        ) : (
          <Loaded poll={poll}>
            {({ leases, next }) => (
              <>
                {leases.length > 0 ? (
                  <LeaseTable leases={leases} readAt={poll.requestedAt} />
                ) : (
                  <NoLeases prefix={prefix} after={after} />
                )}
                <Pager after={after} next={next} />
              </>
            )}
          </Loaded>
        )}
        {isName && isUnlisted && may('history:read', prefix) && (
          <a class="lease-lookup" href={href('leases', { name: prefix })}>
            Open the history of <Text>{prefix}</Text>
          </a>
        )}
      </Card>
    </Page>
  )
}

function NoLeases({ prefix, after }: { prefix: string; after: string | undefined }): JSX.Element {
  if (after !== undefined) return <Empty title="No more leases">Go back to the first page.</Empty>
  if (prefix !== '') return <Empty title="No held lease has this prefix">Try a shorter prefix, or a full name.</Empty>
  return (
    <Empty title="No leases are held" command="leasehold run jobs/report -- sleep 60">
      Search for a full name to see its history, or hold a lease for a minute:
    </Empty>
  )
}

function LeaseTable({ leases, readAt }: { leases: readonly Lease[]; readAt: number }): JSX.Element {
  return (
    <div class="lease-list">
      <Table
        label="Leases"
        rows={leases}
        rowKey={({ name }) => name}
        columns={[
          {
            title: 'Name',
            cell: ({ name }) => (
              <a href={href('leases', { name })}>
                <Text>{name}</Text>
              </a>
            ),
          },
          {
            title: 'Holder',
            cell: ({ holder, holderCount }) => (
              <>
                <Text>{holder}</Text>
                {holderCount > 1 && <span class="muted"> and {formatNumber(holderCount - 1)} more</span>}
              </>
            ),
          },
          { title: 'State', cell: ({ state }) => <StateBadge state={state} /> },
          { title: 'Time left', cell: ({ holders }) => <HolderTimeLeft holder={holders[0]!} readAt={readAt} /> },
          {
            title: 'Slots',
            kind: 'number',
            cell: ({ holderCount, holders }) => `${formatNumber(holderCount)} of ${formatNumber(holders[0]!.slots)}`,
          },
          { title: 'Waiters', kind: 'number', cell: ({ waiters }) => formatNumber(waiters) },
        ]}
      />
    </div>
  )
}
