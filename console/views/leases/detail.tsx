/** One lease: who holds it and since when, who waits, and what happened before. */
import { shownStateOf } from '@leasehold/protocol'
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { useMemo, useRef, useState } from 'preact/hooks'
import { get, path, query } from '../../api/request.js'
import { serverNow } from '../../api/server-clock.js'
import { type Poll, refreshAll, usePoll } from '../../api/use-poll.js'
import { useMay } from '../../app/identity.js'
import { href, type ViewProps } from '../../app/route.js'
import { formatCount, formatDuration, formatNumber, formatTime } from '../../ui/format.js'
import { Card, Empty, Page, Stat, Stats } from '../../ui/layout.js'
import { Loaded, UnlessBlocked } from '../../ui/loaded.js'
import { Badge, Notice } from '../../ui/notice.js'
import { Text } from '../../ui/text.js'
import { needsAttention } from '../jobs/model.js'
import { StatusBadges } from '../jobs/parts.js'
import type { ReadPage } from './chain.js'
import { ChainCheck } from './chain-check.js'
import { Events } from './events.js'
import { EVENTS_MAX, extendFeed, type Feed, updateFeed } from './history-feed.js'
import { type Holder, type Lease, StateBadge, startMsOf, TimeLeft } from './holder.js'
import { Holders, useWaiters, Waiters } from './holders.js'
import { Outcome, useOutcome } from './outcome.js'
import { Since } from './since.js'
import { Slots } from './slots.js'
import { isGrant, type Span, spansOf } from './spans.js'
import { RangeButtons, Timeline } from './timeline.js'

const NO_HOLDERS: readonly Holder[] = []

/** The queue is polled separately. The summary takes its figures from it, so that it agrees with the table of waiters. */
function withQueue(lease: Lease, queue: Body<'Waiters'> | undefined): Lease {
  if (queue === undefined) return lease
  const { waitingSince: earlier, ...rest } = lease
  const isComplete = queue.waiters.length === queue.count
  const waitingSince = isComplete ? queue.waiters.map((waiter) => waiter.waitingSince).sort()[0] : earlier
  return { ...rest, waiters: queue.count, ...(waitingSince !== undefined && { waitingSince }) }
}

export function LeaseDetail({ name, params }: { name: string } & ViewProps): JSX.Element {
  const may = useMay()
  const lease = usePoll<Lease>(path`leases/${name}`)
  const queue = useWaiters(lease.data, params)
  const outcome = useOutcome(name)
  const holders = lease.data?.holders ?? NO_HOLDERS
  const isFree = lease.error?.code === 'LEASE_NOT_FOUND'
  const { poll, loadOlder, isLoadingOlder } = useHistory(name, holders)
  const feed = poll.data
  const spans = useMemo(() => {
    if (feed === undefined) return []
    // Tokens increase, so a holder beyond these is newer than the events, not older.
    const knownToken = Math.max(feed.tokenBefore, ...feed.events.map(({ token }) => token))
    return spansOf(
      feed.events,
      holders.filter(({ token }) => token <= knownToken),
    )
  }, [feed, holders])
  // The leader's clock, which dates the events, may be ahead of this member's.
  const nowMs = Math.max(serverNow(), ...spans.map(({ startMs, endMs }) => endMs ?? startMs ?? 0))
  const free = (
    <>
      <Free spans={spans} nowMs={nowMs} />
      <Outcome poll={outcome} />
    </>
  )
  const badge =
    lease.data === undefined ? isFree && <Badge>Free</Badge> : <StateBadge state={shownStateOf(lease.data)} />
  const badges = (
    <>
      {badge}
      {outcome.data && needsAttention(outcome.data) && <StatusBadges job={outcome.data} />}
    </>
  )
  return (
    <Page title={name} parent={{ title: 'Leases', href: href('leases') }} badges={badges}>
      {feed !== undefined && feed.altered.length > 0 && (
        <Notice tone="bad" runbook="history-damaged">
          Do not trust this history: event {feed.altered[0]} does not match its hash
          {feed.altered.length > 1 &&
            `, nor ${feed.altered.length === 2 ? 'does' : 'do'} ${formatNumber(feed.altered.length - 1)} more`}
          . It was altered in storage or in transit.
        </Notice>
      )}
      <Loaded poll={lease} missing={['LEASE_NOT_FOUND', free]}>
        {(data) => (
          <>
            <Summary lease={withQueue(data, queue.data)} readAt={lease.requestedAt} spans={spans} nowMs={nowMs} />
            <Outcome poll={outcome} />
            <Slots lease={data} params={params} />
            <div class={data.holders.length > 1 ? 'lease-queue' : 'lease-queue side-by-side'}>
              <Holders lease={data} readAt={lease.requestedAt} spans={spans} params={params} />
              <Waiters lease={data} poll={queue} params={params} />
            </div>
          </>
        )}
      </Loaded>
      <Card
        title="Timeline"
        note={
          spans.length > 0 &&
          `${formatCount(spans.filter(isGrant).length, 'grant')}${feed?.older ? ' in the loaded events' : ''}`
        }
        actions={spans.length > 0 && <RangeButtons params={params} />}
      >
        <Loaded poll={poll}>
          {({ events, older }) => (
            <>
              {spans.length > 0 && <Timeline spans={spans} nowMs={nowMs} params={params} />}
              {spans.length === 0 && older === null && (
                <UnlessBlocked>
                  <Empty title="No history" command={`leasehold run ${name} -- sleep 60`}>
                    Nobody has held this lease within the retained history. Check the name, or hold it for a minute:
                  </Empty>
                </UnlessBlocked>
              )}
              {older === null && spans.some(({ startMs }) => startMs === null) && (
                <p class="muted">
                  The start of this history was trimmed: a grant began before the oldest retained event.
                </p>
              )}
              {older !== null && events.length >= EVENTS_MAX && (
                <p class="muted">
                  These are the latest {formatNumber(EVENTS_MAX)} events. For more, run{' '}
                  <code>leasehold history {name} --all</code>.
                </p>
              )}
              {older !== null && events.length < EVENTS_MAX && (
                <div class="pager lease-pager">
                  <span class="muted">There may be older events.</span>
                  <button type="button" disabled={isLoadingOlder} onClick={loadOlder}>
                    Load older events
                  </button>
                </div>
              )}
            </>
          )}
        </Loaded>
      </Card>
      {feed !== undefined && feed.events.length > 0 && (
        <>
          <ChainCheck feed={feed} mayReadAll={may('history:read')} />
          <Events feed={feed} params={params} />
        </>
      )}
    </Page>
  )
}

/** `tokenBefore` is the highest token that was known to be current before the events were read. */
type History = Feed & { readonly tokenBefore: number }

function useHistory(
  name: string,
  holders: readonly Holder[],
): { poll: Poll<History>; loadOlder: () => void; isLoadingOlder: boolean } {
  const resource = path`leases/${name}/history`
  const latest = useRef<Feed | undefined>(undefined)
  const wantsOlder = useRef(false)
  const [isLoadingOlder, setLoadingOlder] = useState(false)
  const load = async (signal: AbortSignal): Promise<History> => {
    const tokenBefore = Math.max(0, ...holders.map(({ token }) => token))
    const read: ReadPage = (params) => get<Body<'Events'>>(resource + query(params), signal)
    const extend = wantsOlder.current
    const current = await updateFeed(read, latest.current)
    const feed = extend ? await extendFeed(read, current) : current
    signal.throwIfAborted()
    latest.current = feed
    if (extend) wantsOlder.current = false
    setLoadingOlder(wantsOlder.current)
    return { ...feed, tokenBefore }
  }
  const loadOlder = (): void => {
    wantsOlder.current = true
    setLoadingOlder(true)
    refreshAll()
  }
  return { poll: usePoll(resource, { load }), loadOlder, isLoadingOlder }
}

function Free({ spans, nowMs }: { spans: readonly Span[]; nowMs: number }): JSX.Element {
  const ended = spans.filter((span) => isGrant(span) && span.endMs !== null)
  const last = ended.sort((a, b) => a.end!.seq - b.end!.seq).at(-1)
  return (
    <Stats>
      <Stat label="Holder" note="The next request gets it">
        Nobody
      </Stat>
      {last !== undefined && (
        <>
          <Stat label="Last holder" note={`Token ${last.token}`}>
            <span class="lease-holder">
              <Text>{last.holder}</Text>
            </span>
          </Stat>
          <Stat label={`Last grant ${last.kind}`} note={`At ${formatTime(last.endMs!)}`}>
            {formatDuration(nowMs - last.endMs!)} ago
          </Stat>
        </>
      )}
    </Stats>
  )
}

const LABELS = {
  held: { holder: 'Holder', since: 'Held for', left: 'Time left' },
  kept: { holder: 'Last run by', since: 'Kept for', left: 'Time left' },
  offered: { holder: 'Offered to', since: 'Offered for', left: 'Time left to claim' },
  delayed: { holder: 'Last holder', since: 'Delayed for', left: 'Lock-delay left' },
} as const

function Summary(props: { lease: Lease; readAt: number; spans: readonly Span[]; nowMs: number }): JSX.Element {
  const { name, holder, token, ttlMs, remainingMs, waiters, heldSince, waitingSince, holderCount } = props.lease
  const state = shownStateOf(props.lease)
  const startMs = startMsOf(props.lease.holders[0]!, props.spans)
  const labels = LABELS[state]
  const fromHistory = startMs === null ? 'Unknown' : formatDuration(props.nowMs - startMs)
  const whyUnknown = useMay()('history:read', name) ? 'Not in the loaded history' : 'Needs history:read'
  return (
    <Stats>
      <Stat
        label={holderCount > 1 ? 'Oldest holder' : labels.holder}
        note={state === 'kept' ? 'Its run has ended' : `Token ${token}`}
      >
        <span class="lease-holder">
          <Text>{holder}</Text>
        </span>
      </Stat>
      <Stat label={labels.since} note={startMs === null ? whyUnknown : `Since ${formatTime(startMs)}`}>
        {heldSince === undefined || state === 'delayed' ? fromHistory : <Since at={heldSince} />}
      </Stat>
      <Stat label={labels.left} note={state === 'held' ? `TTL ${formatDuration(ttlMs)}` : undefined}>
        <TimeLeft remainingMs={remainingMs} readAt={props.readAt} />
      </Stat>
      <Stat label="Waiters" note={waitingSince === undefined ? 'In the queue' : `Since ${formatTime(waitingSince)}`}>
        {formatNumber(waiters)}
      </Stat>
    </Stats>
  )
}
