/** The loading and error states of a poll. */

import type { ErrorCode } from '@leasehold/protocol'
import type { ComponentChildren, JSX } from 'preact'
import { useContext } from 'preact/hooks'
import type { Poll } from '../api/use-poll.js'
import { explainFailure, type Outage } from '../app/outage.js'
import { OutageContext } from '../app/use-outage.js'
import { visible } from './format.js'
import { Empty } from './layout.js'

type Result<T> = Pick<Poll<T>, 'data' | 'error'>

interface Props<T> {
  readonly poll: Result<T>
  /** What to show if the object does not exist. Only its own error code proves that: a proxy can cause a 404 too. */
  readonly missing?: readonly [code: ErrorCode, view: ComponentChildren]
  readonly children: (data: T) => ComponentChildren
}

/** The outage that has kept a poll from getting any data, if there is one. */
export function useBlockingOutage({ data, error }: Result<unknown>): Outage | undefined {
  const outage = useContext(OutageContext)
  if (data !== undefined || error?.isTemporary === false) return undefined
  return outage?.blocksReads ? outage : error && explainFailure(error)
}

export function NoData({ outage }: { outage: Outage }): JSX.Element {
  return <Empty title="Not available yet; retrying">{outage.summary}.</Empty>
}

/** Wraps a claim that there are no events. A member reads its history without a quorum, and may then lack the latest. */
export function UnlessBlocked({ children }: { children: JSX.Element }): JSX.Element {
  const outage = useContext(OutageContext)
  return outage?.blocksReads ? <NoData outage={outage} /> : children
}

/** Renders a poll's data, or the reason why there is none. */
export function Loaded<T>({ poll, missing, children }: Props<T>): JSX.Element {
  const outage = useBlockingOutage(poll)
  const { data, error } = poll
  if (data !== undefined) return <>{children(data)}</>
  if (outage !== undefined) return <NoData outage={outage} />
  if (error === undefined) return <p class="loading">Loading…</p>
  if (error.code === missing?.[0]) return <>{missing[1]}</>
  if (error.status === 403)
    return <Empty title="Your roles do not allow this">{visible(error.message)}. Ask an administrator.</Empty>
  return <Empty title="Cannot load this">{visible(error.message)}</Empty>
}
