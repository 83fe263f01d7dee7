/** The loading and error states of a poll. */

import type { ErrorCode } from '@leasehold/protocol'
import type { ComponentChildren, JSX } from 'preact'
import type { Poll } from '../api/use-poll.js'
import { visible } from './format.js'
import { Empty } from './layout.js'

interface Props<T> {
  readonly poll: Poll<T>
  /** What to show if the object does not exist. Only its own error code proves that: a proxy can cause a 404 too. */
  readonly missing?: readonly [code: ErrorCode, view: ComponentChildren]
  readonly children: (data: T) => ComponentChildren
}

/** Renders a poll's data, or the reason why there is none. */
export function Loaded<T>({ poll: { data, error }, missing, children }: Props<T>): JSX.Element {
  if (data !== undefined) return <>{children(data)}</>
  if (error === undefined) return <p class="loading">Loading…</p>
  if (error.code === missing?.[0]) return <>{missing[1]}</>
  if (error.status === 403)
    return <Empty title="Your roles do not allow this">{visible(error.message)}. Ask an administrator.</Empty>
  return (
    <Empty title={error.isTemporary ? 'Not available yet; retrying' : 'Cannot load this'}>
      {visible(error.message)}
    </Empty>
  )
}
