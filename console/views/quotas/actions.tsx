/** The actions on a quota and its keys. Each renders nothing unless the caller's roles allow it. */
import type { Body } from '@leasehold/server/bodies'
import type { JSX } from 'preact'
import { path, request } from '../../api/request.js'
import { useMay } from '../../app/identity.js'
import { Action, type ActionProps } from '../../ui/action.js'
import { formatDuration } from '../../ui/format.js'
import { fitsInPath, type Quota } from './model.js'

const DURATIONS = { choicesMs: [60_000, 300_000, 3_600_000, 86_400_000, 604_800_000], defaultMs: 300_000 }

/** Only a PUT, which starts a pause or block, has a duration. */
const send =
  (method: 'PUT' | 'POST' | 'DELETE', resource: string): ActionProps['run'] =>
  ({ durationMs, idempotencyKey }) =>
    request(method, resource, {
      headers: { 'idempotency-key': idempotencyKey },
      ...(method === 'PUT' && { body: { durationMs } }),
    })

export function useMayControl(name: string): boolean {
  const may = useMay()
  return may('quota:control', name) || may('quota:set', name)
}

interface PauseProps {
  readonly quota: Quota
  /** See `usePausedAncestor`. */
  readonly pausedAncestor: string | null | undefined
}

export function PauseAction({ quota: { name, pausedMs }, pausedAncestor }: PauseProps): JSX.Element | null {
  const resource = path`quotas/${name}/pause`
  if (!useMayControl(name)) return null
  if (pausedMs === undefined)
    return (
      <Action label="Pause" name={name} done="Paused the quota." durations={DURATIONS} run={send('PUT', resource)}>
        Every take from this quota and its descendants is rejected until the pause ends.
      </Action>
    )
  const ancestor = pausedAncestor ? `its ancestor ${pausedAncestor}` : 'an ancestor'
  const warning = (response: unknown): string | null => {
    const leftMs = (response as Body<'Paused'>).pausedMs
    return leftMs > 0 ? `The quota is still paused for ${formatDuration(leftMs)}. Resume ${ancestor}.` : null
  }
  return (
    <Action label="Resume" name={name} done="Resumed the quota." warning={warning} run={send('DELETE', resource)}>
      {pausedAncestor === null
        ? 'Takes are admitted again, and a full burst may follow.'
        : `This ends only the quota's own pause, if it has one. Takes are rejected while ${ancestor} is paused.`}
    </Action>
  )
}

interface KeyProps {
  readonly name: string
  readonly quotaKey: string
}

export function BlockAction({ name, quotaKey: key, isBlocked }: KeyProps & { isBlocked: boolean }): JSX.Element | null {
  const resource = path`quotas/${name}/blocks/${key}`
  if (!useMayControl(name) || !fitsInPath(key)) return null
  return isBlocked ? (
    <Action label="Unblock" name={key} done="Unblocked the key." run={send('DELETE', resource)}>
      Takes for this key are admitted again, within its limit, unless the quota is paused.
    </Action>
  ) : (
    <Action label="Block" name={key} done="Blocked the key." durations={DURATIONS} run={send('PUT', resource)}>
      Every take for this key is rejected until the block ends. Other keys are not affected.
    </Action>
  )
}

export function ResetAction({ name, quotaKey: key, hasUsage }: KeyProps & { hasUsage: boolean }): JSX.Element | null {
  if (!useMay()('quota:set', name) || !fitsInPath(key)) return null
  return (
    <Action label="Reset" name={key} done="Reset the key." run={send('POST', path`quotas/${name}/keys/${key}/reset`)}>
      The key's bucket is refilled, so it can spend a full burst at once. A block stays in effect.
      {hasUsage && ' Its usage in the current calendar windows is erased, also from usage reports.'}
    </Action>
  )
}
