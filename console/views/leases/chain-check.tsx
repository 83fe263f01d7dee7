/** Reports what the browser has verified of the hash chain, and what it has not. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { useEffect, useRef, useState } from 'preact/hooks'
import { get, query } from '../../api/request.js'
import { formatCount, formatNumber, visible } from '../../ui/format.js'
import { Card, Meter } from '../../ui/layout.js'
import { Notice } from '../../ui/notice.js'
import { Text } from '../../ui/text.js'
import { type ChainResult, type ReadPage, verifyChain } from './chain.js'
import type { Feed } from './history-feed.js'

type Check =
  | { readonly state: 'idle' }
  | { readonly state: 'running'; readonly events: number; readonly fraction: number }
  | { readonly state: 'stopped'; readonly why: string }
  | { readonly state: 'done'; readonly result: ChainResult }

export function ChainCheck({ feed, mayReadAll }: { feed: Feed; mayReadAll: boolean }): JSX.Element {
  const [check, setCheck] = useState<Check>({ state: 'idle' })
  const controller = useRef<AbortController | null>(null)
  useEffect(() => () => controller.current?.abort(), [])
  const start = async (): Promise<void> => {
    controller.current = new AbortController()
    const { signal } = controller.current
    const read: ReadPage = (params) => {
      signal.throwIfAborted()
      return get<Body<'Events'>>(`history${query(params)}`, signal)
    }
    const report = (events: number, fraction: number): void => setCheck({ state: 'running', events, fraction })
    report(0, 0)
    try {
      setCheck({ state: 'done', result: await verifyChain(read, feed.events, report) })
    } catch (error) {
      setCheck({ state: 'stopped', why: signal.aborted ? 'you canceled it' : visible((error as Error).message) })
    }
  }
  const isRunning = check.state === 'running'
  const button = mayReadAll && (
    <button type="button" onClick={isRunning ? () => controller.current?.abort() : start}>
      {isRunning ? 'Cancel' : 'Verify the whole chain'}
    </button>
  )
  return (
    <Card title="Hash chain" note="computed in this browser" actions={button}>
      <p>
        {feed.altered.length === 0
          ? `Every loaded event (${formatNumber(feed.events.length)}) matches its own SHA-256 hash. `
          : `Events that do not match their own SHA-256 hash: ${formatNumber(feed.altered.length)}. `}
        <span class="muted">
          Only the whole chain can reveal an event that was removed, or forged together with its hash.
          {!mayReadAll && ' Verifying it requires history:read on all names.'}
        </span>
      </p>
      {isRunning && <Meter fraction={check.fraction}>{formatCount(check.events, 'event')} verified</Meter>}
      {check.state === 'stopped' && (
        <Notice tone="warn" runbook={null}>
          The check did not finish, so it proves nothing: {check.why}.
        </Notice>
      )}
      {check.state === 'done' && <Result result={check.result} />}
    </Card>
  )
}

function Result({
  result: { events, firstSeq, lastSeq, lastHash, anchor, broken },
}: {
  result: ChainResult
}): JSX.Element {
  if (broken !== null)
    return (
      <Notice tone="bad" runbook="history-damaged">
        The chain is broken at event {broken.seq}: {visible(broken.why)}. Nothing from there on is verified. To tell
        whether storage or this connection is at fault, run <code>leasehold history --verify</code> against each member.
      </Notice>
    )
  return (
    <Notice tone="good">
      <p>
        <strong>The chain is intact</strong> from event {firstSeq} to {lastSeq} ({formatCount(events, 'event')} of all
        names), and agrees with the events that this page had loaded.
      </p>
      <p>
        Not proved: {anchor !== null && `anything before event ${firstSeq}, which was trimmed; `}that the end was not
        cut off, or the chain rewritten with new hashes. To detect that later, keep the hash of event {lastSeq}{' '}
        elsewhere: <Text>{lastHash}</Text>
      </p>
    </Notice>
  )
}
