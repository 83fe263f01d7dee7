/** The loaded events of a lease as a table, newest first. */
import { type EventType, isOfKeptGrant } from '@leasehold/protocol'
import type { JSX } from 'preact'
import { setParams, type ViewProps } from '../../app/route.js'
import { formatNumber } from '../../ui/format.js'
import { Card } from '../../ui/layout.js'
import { Badge } from '../../ui/notice.js'
import { Table } from '../../ui/table.js'
import { Text } from '../../ui/text.js'
import { Time } from '../../ui/time.js'
import { describeCause } from '../history/describe-event.js'
import { EventOutcome } from '../history/outcome.js'
import type { Feed } from './history-feed.js'
import { isFailedRelease } from './spans.js'

const PAGE_SIZE = 20
const CLASSES: Partial<Record<EventType, string>> = {
  granted: 'info',
  released: 'good',
  transferred: 'span-transferred',
  expired: 'warn',
  revoked: 'bad',
}

/** The release of a failed run must not look like a success. */
function classOf(event: Feed['events'][number]): string {
  return isOfKeptGrant(event) || isFailedRelease(event) ? '' : (CLASSES[event.type] ?? '')
}

function labelOf(event: Feed['events'][number]): string {
  if (!isOfKeptGrant(event)) return event.type
  return event.type === 'granted' ? 'kept' : 'keep ended'
}

/** A page is identified by its newest event, so that it stays in place while new events arrive. */
export function Events({ feed: { events, altered, older }, params }: { feed: Feed } & ViewProps): JSX.Element {
  const end = events.findLastIndex(({ seq }) => seq <= Number(params.event)) + 1 || events.length
  const start = Math.max(0, end - PAGE_SIZE)
  const go = (to: number): void => setParams({ event: to < events.length ? events[to - 1]!.seq : null })
  return (
    <Card title="Events" note={`newest first${older === null ? '' : '; older ones are not loaded'}`}>
      <div class="lease-events">
        <Table
          label="Events"
          rows={events.slice(start, end).reverse()}
          rowKey={({ seq }) => seq}
          columns={[
            { title: 'Time', cell: ({ at }) => <Time at={at} precise /> },
            {
              title: 'Event',
              cell: (event) => (
                <>
                  <span class={`badge ${classOf(event)}`}>{labelOf(event)}</span>{' '}
                  {altered.includes(event.seq) && <Badge tone="bad">wrong hash</Badge>}
                </>
              ),
            },
            {
              title: 'Holder',
              cell: ({ holder }) => (
                <div class="lease-event-holder">
                  <Text>{holder}</Text>
                </div>
              ),
            },
            { title: 'Token', kind: 'number', cell: ({ token }) => token },
            { title: 'Cause', cell: describeCause },
            events.some(({ outcome }) => outcome !== undefined) && {
              title: 'Outcome',
              cell: (event) => <EventOutcome event={event} />,
            },
            { title: 'Principal', cell: ({ principal }) => <Text>{principal}</Text> },
            { title: 'Sequence', kind: 'number', cell: ({ seq }) => seq },
          ]}
        />
      </div>
      {events.length > PAGE_SIZE && (
        <div class="pager lease-pager">
          <span class="muted">
            {formatNumber(events.length - end + 1)} to {formatNumber(events.length - start)} of{' '}
            {formatNumber(events.length)}
          </span>
          <button type="button" disabled={end === events.length} onClick={() => go(end + PAGE_SIZE)}>
            Newer
          </button>
          <button type="button" disabled={start === 0} onClick={() => go(start)}>
            Older
          </button>
        </div>
      )}
    </Card>
  )
}
