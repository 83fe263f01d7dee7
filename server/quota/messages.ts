/** What is said to those who get no tokens for another reason than the limit. */
import type { Fault } from './validation.js'

export const GOING: Fault = { code: 'SHUTTING_DOWN', message: 'this member is shutting down; nothing was taken' }
export const CROWDED = 'too many requests are waiting for tokens; nothing was taken'
export const LATE = 'the deadline passed while the request waited for tokens; nothing was taken'
