/** The partitions of a group, with the failing ones first. A page at a time, because there may be thousands. */
import type { JSX } from 'preact'
import { useMemo } from 'preact/hooks'
import { setParams, type ViewProps } from '../../app/route.js'
import { formatNumber } from '../../ui/format.js'
import { Card, Empty } from '../../ui/layout.js'
import { Badge } from '../../ui/notice.js'
import { Search } from '../../ui/search.js'
import { type Column, Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { offsetOf, Pages } from '../leases/pages.js'
import {
  conditionOfPartition,
  factsOfPartition,
  type Job,
  matchesPartition,
  type Partition,
  partitionsOf,
} from './model.js'
import { Facts, FailureCell, LastSuccess } from './parts.js'

const PAGE_SIZE = 25

const COLUMNS: readonly Column<Partition>[] = [
  { title: 'Partition', cell: ({ slot }) => <span class="job-partition">{slot}</span> },
  { title: 'Status', cell: statusCell },
  { title: 'Holder', cell: holderCell },
  { title: 'Last success', cell: ({ lastSuccess }) => <LastSuccess at={lastSuccess} /> },
  {
    title: 'Last error',
    cell: ({ lastError, failures }) =>
      lastError && <FailureCell failure={lastError} isCurrent={failures > 0} isComplete />,
  },
]

export function Partitions({ job, params }: { job: Job } & ViewProps): JSX.Element {
  const { search = '' } = params
  const all = useMemo(() => partitionsOf(job), [job])
  const found = all.filter((partition) => matchesPartition(partition, search))
  const offset = offsetOf(params.page, found.length, PAGE_SIZE)
  return (
    <Card
      title="Partitions"
      note={search === '' ? 'failing first' : `${formatNumber(found.length)} of ${formatNumber(all.length)}`}
      actions={
        <Search label="Partition or holder" value={search} onChange={(search) => setParams({ search, page: null })} />
      }
    >
      {found.length === 0 ? (
        <Empty title="No partition matches">Type a partition's number, or the start of its holder's name.</Empty>
      ) : (
        <div class="job-table job-partitions">
          <Table
            label="Partitions"
            rows={found.slice(offset, offset + PAGE_SIZE)}
            rowKey={({ slot }) => slot}
            columns={COLUMNS}
          />
        </div>
      )}
      <Pages param="page" offset={offset} count={found.length} size={PAGE_SIZE} />
      <p class="muted">A partition is briefly unowned whenever it moves to another worker.</p>
    </Card>
  )
}

function statusCell(partition: Partition): JSX.Element {
  const { label, tone } = conditionOfPartition(partition)
  return (
    <>
      <Badge tone={tone}>{label}</Badge>
      <Facts facts={factsOfPartition(partition)} />
    </>
  )
}

function holderCell({ holder }: Partition): JSX.Element {
  if (typeof holder === 'string') return <Text>{holder}</Text>
  return <span class="muted">{holder === null ? 'Nobody' : 'Unknown'}</span>
}
