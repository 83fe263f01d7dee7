/** The loading and error states of a poll. */

import type { ComponentChildren, JSX } from 'preact'
import type { Poll } from '../api/use-poll.js'
import { visible } from './format.js'
import { Empty } from './layout.js'

interface Props<T> {
  readonly poll: Poll<T>
  /** Shown if the response is 404. */
  readonly missing?: ComponentChildren
  readonly children: (data: T) => ComponentChildren
}

/** Renders a poll's data, or the reason why there is none. */
export function Loaded<T>({ poll: { data, error }, missing, children }: Props<T>): JSX.Element {
  if (data !== undefined) return <>{children(data)}</>
  if (error === undefined) return <p class="loading">Loading…</p>
  if (error.status === 404 && missing !== undefined) return <>{missing}</>
  if (error.status === 403)
    return <Empty title="Your roles do not allow this">{visible(error.message)}. Ask an administrator.</Empty>
  return (
    <Empty title={error.isTemporary ? 'Not available yet; retrying' : 'Cannot load this'}>
      {visible(error.message)}
    </Empty>
  )
}
