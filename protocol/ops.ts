/** Operation numbers, work classes and criticality, as used on the wire and in the log. */
import { CHANGES, OP, WORK_CLASSES } from './operations/generated.js'

export { INTERNAL_OP, OP } from './operations/generated.js'
export type Op = (typeof OP)[keyof typeof OP]

const NAMES = new Map<number, string>(Object.entries(OP).map(([name, op]) => [op, name]))

/** The name of a client's operation in metrics and events; `unknown` for any other number. */
export const opName = (op: number): string => NAMES.get(op) ?? 'unknown'

/** Whether the operation is a client's write, which goes through the log. */
export const isChange = (op: number): boolean => CHANGES.has(op)

/** Work classes, in the order in which an overloaded member serves them. The keys are metric label values. */
export const CLASS = { renew: 1, release: 2, retried: 3, acquire: 4, read: 5, staleRead: 6, audit: 7 } as const
export type WorkClass = (typeof CLASS)[keyof typeof CLASS]

/** Wire values of request criticality. */
export const CRITICALITY = { default: 0, critical: 1, sheddable: 2 } as const
/**
 * How important a request is. Under overload, servers drop `sheddable` requests first, then `default` requests, and
 * `critical` requests last.
 */
export type CriticalityName = keyof typeof CRITICALITY
export type Criticality = (typeof CRITICALITY)[CriticalityName]

/** The work class of a request. `attempt` counts from 1. */
export function classOf(op: Op, attempt: number): WorkClass {
  const workClass = WORK_CLASSES[op]
  return workClass === CLASS.acquire && attempt > 1 ? CLASS.retried : workClass
}
