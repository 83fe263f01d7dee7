/** Reply helpers shared by the commands that change a versioned spec, which are those for quotas, pools and roles. */
import type { Reply } from '@leasehold/protocol'
import { OUTCOME, type RequestRecord } from '../idempotency/record.js'
import { changed, rejected, staleReply } from '../replies.js'
import type { State } from '../state.js'

type Kind = 'quota' | 'pool'
type Conditional = { readonly name: string; readonly ifVersion?: number }

export const noSuch = (kind: Kind, name: string): Reply =>
  rejected(kind === 'pool' ? 'POOL_NOT_FOUND' : 'QUOTA_NOT_FOUND', `there is no ${kind} ${name}`)

/**
 * Returns a rejection unless `version` (0 if missing) is the expected one. This is checked in log order, so at most one
 * of two changes that expect the same version succeeds.
 */
export function versionConflict(
  kind: Kind | 'role',
  version: number,
  { name, ifVersion = version }: Conditional,
): Reply | null {
  if (version === ifVersion) return null
  const actual = version === 0 ? `there is no ${kind} ${name}` : `${name} has version ${version}`
  const expected = ifVersion === 0 ? 'it not to exist' : `version ${ifVersion}`
  return rejected('VERSION_CHANGED', `${actual}, but the change expected ${expected}`)
}

/** Records a successful change and returns its reply. */
export function succeeded(state: State, kind: Kind, version: number, record: RequestRecord | null): Reply {
  if (record !== null) state.records.settle(record, OUTCOME[kind], version)
  return changed(version, false)
}

/** The `replay` callback of `once` for a change of this kind. */
export const replayChange = (kind: Kind) => (_state: State, name: string, record: RequestRecord) => {
  if (record.outcome === OUTCOME[kind]) return changed(record.ref, true)
  return record.outcome === OUTCOME.notFound ? noSuch(kind, name) : staleReply()
}
