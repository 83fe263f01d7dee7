/** The error that this package throws for invalid input. */
import { ERRORS, type ErrorCode } from './errors.js'
import { describe } from './validate/text.js'

/** Input violates the protocol. The message names the field and what was expected. */
export class ProtocolError extends Error {
  override readonly name = 'ProtocolError'
  readonly code: ErrorCode
  constructor(code: ErrorCode, detail: string) {
    super(detail)
    this.code = code
  }
  get status(): number {
    return ERRORS[this.code].status
  }
}

export const invalidArgument = (detail: string): ProtocolError => new ProtocolError('INVALID_ARGUMENT', detail)

/** An INVALID_ARGUMENT error with the message "FIELD must be EXPECTED, not VALUE". */
export const invalidValue = (field: string, expected: string, value: unknown): ProtocolError =>
  invalidArgument(`${field} must be ${expected}, not ${describe(value)}`)
