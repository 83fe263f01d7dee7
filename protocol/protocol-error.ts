/** The error that this package throws for invalid input. */
import { ERRORS, type ErrorCode } from './errors.js'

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
