/** The newest history events that the caller may read. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { useContext } from 'preact/hooks'
import { query } from '../../api/request.js'
import { usePoll } from '../../api/use-poll.js'
import { IdentityContext, useMay } from '../../app/identity.js'
import { href } from '../../app/route.js'
import { formatTime } from '../../ui/format.js'
import { Card, Empty } from '../../ui/layout.js'
import { Loaded } from '../../ui/loaded.js'
import { Badge } from '../../ui/notice.js'
import { Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { describeEvent } from './events.js'

const SHOWN = 8
/** The server removes the events that a role may not read after it has filled the page. */
const LIMIT_IF_FILTERED = 100
/** History is read from disk, so it is polled less often. */
const INTERVAL_MS = 15_000

export function RecentEvents(): JSX.Element | null {
  const readsAll = useMay()('history:read')
  const readsSome = useContext(IdentityContext).rules.some(({ verbs }) => verbs.includes('history:read'))
  const resource = `history${query({ order: 'newest', limit: readsAll ? 2 * SHOWN : LIMIT_IF_FILTERED })}`
  const poll = usePoll<Body<'Events'>>(readsAll || readsSome ? resource : null, { intervalMs: INTERVAL_MS })
  if (!readsAll && !readsSome) return null
  return (
    <Card title="Recent events">
      <Loaded poll={poll}>
        {({ events }) =>
          events.length === 0 ? (
            <Empty title="No recent events" command="leasehold run jobs/report -- sleep 30">
              Grants, expiries and configuration changes appear here. To see one, hold a lease:
            </Empty>
          ) : (
            <EventTable events={events.slice(0, SHOWN)} />
          )
        }
      </Loaded>
    </Card>
  )
}

function EventTable({ events }: { events: readonly Body<'HistoryEvent'>[] }): JSX.Element {
  const label = (event: Body<'HistoryEvent'>): JSX.Element => {
    const { label, disruptive } = describeEvent(event)
    return <Badge tone={disruptive ? 'warn' : undefined}>{label}</Badge>
  }
  const object = ({ type, name }: Body<'HistoryEvent'>): JSX.Element => {
    const { section } = describeEvent({ type })
    const text = <Text>{name}</Text>
    return section === null ? text : <a href={href(section, { name })}>{text}</a>
  }
  return (
    <Table
      label="Recent events"
      rows={events}
      rowKey={({ seq }) => seq}
      columns={[
        { title: 'Event', cell: label },
        { title: 'Name', cell: object },
        { title: 'Subject', cell: ({ holder }) => holder !== '' && <Text>{holder}</Text> },
        { title: 'Time', kind: 'number', cell: ({ at }) => <time dateTime={at}>{formatTime(at)}</time> },
      ]}
    />
  )
}
