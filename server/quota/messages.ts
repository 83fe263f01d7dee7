/** What is said to those who get no tokens for another reason than the limit. */
import type { Rejection } from './validation.js'

export const SHUTTING_DOWN: Rejection = {
  code: 'SHUTTING_DOWN',
  message: 'this member is shutting down; nothing was taken',
}
export const TOO_MANY_WAITING = 'too many requests are waiting for tokens; nothing was taken'
export const DEADLINE_PASSED = 'the deadline passed while the request waited for tokens; nothing was taken'
