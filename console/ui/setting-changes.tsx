/** Old and new settings, one change on each line. */
import type { SettingChange } from '@leasehold/protocol'
import type { JSX } from 'preact'
import { formatCount } from './format.js'
import { Text } from './text.js'

interface Props {
  readonly changes: readonly SettingChange[]
  /** The number of further changes. */
  readonly omitted?: number
  readonly linesMax?: number | undefined
}

const value = (text: string | null): JSX.Element =>
  text === null ? <span class="muted">none</span> : <Text>{text}</Text>

export function SettingChanges({ changes, omitted = 0, linesMax }: Props): JSX.Element {
  const shown = changes.slice(0, linesMax)
  const more = omitted + changes.length - shown.length
  return (
    <ul class="setting-changes">
      {shown.map(({ setting, from, to }) => (
        <li key={`${setting} ${from} ${to}`}>
          <Text>{setting}</Text>: {value(from)} → <strong>{value(to)}</strong>
        </li>
      ))}
      {more > 0 && <li class="muted">and {formatCount(more, 'more change')}</li>}
    </ul>
  )
}
