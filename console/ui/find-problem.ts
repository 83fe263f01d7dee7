/** Validates a typed name or prefix as the server would, so that no request is sent for an invalid one. */
import type { checkName } from '@leasehold/protocol'
import { visible } from './format.js'

/** Returns what is wrong with `value`, or null. */
export function findProblem(check: typeof checkName, value: string, field: string): string | null {
  try {
    check(value, field)
    return null
  } catch (error) {
    return visible((error as Error).message)
  }
}
