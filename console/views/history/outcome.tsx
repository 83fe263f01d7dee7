/** The outcome of the run that a history event ended. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { Badge } from '../../ui/notice.js'
import { ErrorName } from '../jobs/parts.js'

export function EventOutcome({ event: { outcome } }: { event: Body<'HistoryEvent'> }): JSX.Element | null {
  if (outcome === undefined) return null
  const { result, error } = outcome
  return (
    <div>
      <Badge tone={result === 'succeeded' ? 'good' : 'bad'}>{result === 'succeeded' ? 'Succeeded' : 'Failed'}</Badge>{' '}
      {error !== undefined && <ErrorName error={error} />}
    </div>
  )
}
