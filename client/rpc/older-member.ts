/** Handles members that are too old for a request, given the revisions that operations and their fields declare. */

import {
  type ArgsOf,
  CONTROLS_REVISION,
  type CommandOperation,
  encodeRequest,
  FIRST_RELEASES,
  isAbsent,
  type QueryOperation,
  REVISION,
  type Requirement,
  type Sequence,
} from '@leasehold/protocol/core'
import { LeaseholdError } from '../errors.js'
import type { Call } from './call.js'

export interface RevisionDeps {
  readonly connections: { readonly revision: number }
}

type Requested = CommandOperation | QueryOperation

/**
 * Encodes an attempt for a member that speaks `revision`, and sets `call.unmet`. Each attempt may reach another member.
 * Throws if the member is known to be too old.
 */
export function encodeAttempt<D extends Requested>(
  call: Call,
  revision: number,
  operation: D,
  args: ArgsOf<D>,
  sequence?: Sequence,
): unknown[] {
  call.unmet = revision < REVISION ? unmetRequirement(operation, args, revision) : null
  // A session also has the first revision if a proxy drops the header. For the next one, the member's reply decides.
  if (call.unmet !== null && call.unmet.revision > CONTROLS_REVISION)
    throw new Error(`the request needs revision ${call.unmet.revision}, and the session has revision ${revision}`)
  return encodeRequest(operation, args, sequence)
}

/** The highest requirement of the request that is above `revision`. */
function unmetRequirement({ needs, fields }: Requested, args: object, revision: number): Requirement | null {
  let unmet = needs !== undefined && needs.revision > revision ? needs : null
  for (const name in fields) {
    const { optional, needsOf } = fields[name]!
    const gate = typeof optional === 'object' ? optional : undefined
    if (needsOf === undefined && gate?.needs === undefined) continue
    const value = (args as Record<string, unknown>)[name] ?? undefined
    if (isAbsent(gate ?? {}, value)) continue
    const needed = needsOf?.(value) ?? gate?.needs
    if (needed !== undefined && needed.revision > (unmet?.revision ?? revision)) unmet = needed
  }
  return unmet
}

/** Turns the INVALID_ARGUMENT of a call whose member is too old into UPGRADE_PENDING. Returns other errors unchanged. */
export function explainUnmet({ unmet }: Call, error: LeaseholdError): LeaseholdError {
  if (unmet === null || error.code !== 'INVALID_ARGUMENT') return error
  const release = FIRST_RELEASES[unmet.revision]
  const detail = `the member does not support ${unmet.feature}; upgrade every member to ${release} or later`
  // Only then is the error a member's reply.
  const wasSent = unmet.revision <= CONTROLS_REVISION
  return new LeaseholdError('UPGRADE_PENDING', detail, { executed: error.executed, ...(wasSent && { cause: error }) })
}

/** A member of 0.6.0 sends no cause with a backoff. Only hanging calls make it longer than that release's after errors. */
export function inferBackoffCause(failures: number, backoffMs: number): 'errors' | 'hangs' {
  const afterErrorsMs = failures === 0 ? 0 : Math.min(30_000, 250 * 2 ** (failures - 1))
  return backoffMs > afterErrorsMs ? 'hangs' : 'errors'
}
