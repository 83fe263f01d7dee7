/** The error that this package throws for invalid input. */
import { ERRORS, type ErrorCode } from './errors.js'
import { describe } from './validate/text.js'

/** What a client may branch on besides the code, so that it need not read the message. Sent in a problem document. */
export interface ProblemFacts {
  readonly unreadyCause?: string
  readonly missing?: 'allowance' | 'credential' | 'permission' | 'webSocketUpgrade'
  readonly header?: 'Idempotency-Key' | 'Leasehold-Sequence'
  /** The earliest start for which a usage report or the history is complete, in ISO 8601. */
  readonly completeSince?: string
}

/** Input violates the protocol. The message names the field and what was expected. */
export class ProtocolError extends Error {
  override readonly name = 'ProtocolError'
  readonly code: ErrorCode
  declare readonly facts?: ProblemFacts
  constructor(code: ErrorCode, detail: string, facts?: ProblemFacts) {
    super(detail)
    this.code = code
    if (facts !== undefined) this.facts = facts
  }
  get status(): number {
    return ERRORS[this.code].status
  }
}

export const invalidArgument = (detail: string): ProtocolError => new ProtocolError('INVALID_ARGUMENT', detail)

/** An INVALID_ARGUMENT error with the message "FIELD must be EXPECTED, not VALUE". */
export const invalidValue = (field: string, expected: string, value: unknown): ProtocolError =>
  invalidArgument(`${field} must be ${expected}, not ${describe(value)}`)
