/**
 * The permissions that each operation requires, for sessions and HTTP alike. An operation that is missing from the
 * table is a compile error. The `authorize` functions throw ProtocolError FORBIDDEN or UNAUTHENTICATED.
 */
import {
  type ClientCommand,
  type ExceededFields,
  type KeyChange,
  missingQuotaRight,
  OP,
  type Op,
  ProtocolError,
  RIGHTS_FORMAT,
  TAKE,
  type TakeRequest,
  type Verb,
} from '@leasehold/protocol'
import type { Replica } from '../replica/index.js'
import type { AuthContext } from './auth-context.js'

export const WATCH_VERBS: readonly Verb[] = ['lease:read', 'quota:read', 'pool:read', 'history:read']

/** The verb required on the request's name, and an alternative. Null if the operation touches no named object. */
const REQUIRED_VERBS: Readonly<Record<Op, readonly [Verb, Verb?] | null>> = {
  [OP.acquire]: ['lease:hold'],
  [OP.renew]: ['lease:hold'],
  [OP.release]: ['lease:hold'],
  [OP.transfer]: ['lease:hold'],
  [OP.revoke]: ['lease:operate'],
  // A holder needs to check that it still holds the lease, and an acquire would reveal the holder anyway.
  [OP.get]: ['lease:read', 'lease:hold'],
  [OP.list]: ['lease:read'],
  [OP.watch]: ['lease:read'],
  [OP.history]: ['history:read'],
  [OP.quotaSet]: ['quota:set'],
  [OP.quotaDelete]: ['quota:set'],
  [OP.keyPlanSet]: ['quota:set'],
  // Not `quota:take`: with one request, any existing worker could stop every other for a month.
  [OP.quotaPause]: ['quota:control', 'quota:set'],
  [OP.keyBlock]: ['quota:control', 'quota:set'],
  [OP.keyChange]: ['quota:take', 'quota:set'],
  [OP.take]: ['quota:take', 'quota:read'],
  [OP.draw]: ['quota:take'],
  [OP.quotaGet]: ['quota:read'],
  [OP.quotaList]: ['quota:read'],
  [OP.quotaTop]: ['quota:read'],
  [OP.poolSet]: ['pool:set'],
  [OP.poolDelete]: ['pool:set'],
  [OP.shardAssign]: ['pool:set'],
  [OP.shardFree]: ['pool:set'],
  [OP.shardSizeSet]: ['pool:set'],
  [OP.workerCordon]: ['pool:set'],
  [OP.workerJoin]: ['pool:join'],
  [OP.workerCheckIn]: ['pool:join'],
  [OP.workerLeave]: ['pool:join', 'pool:set'],
  [OP.poolGet]: ['pool:read'],
  [OP.poolList]: ['pool:read'],
  [OP.poolWatch]: ['pool:read'],
  [OP.shardGet]: ['pool:read'],
  [OP.accessChange]: ['access:manage'],
  [OP.backupRecord]: ['cluster:operate'],
  // For the HTTP route, which names the lease. On a session a cancel has no name and needs no permission.
  [OP.cancelWait]: ['lease:hold'],
  [OP.unwatch]: null,
  [OP.poolUnwatch]: null,
  [OP.time]: null,
}

/** The check that needs no request body. Commands, takes and key changes have further checks below. */
export function authorizeOp(auth: AuthContext, op: Op, name: string): void {
  const verbs = REQUIRED_VERBS[op]
  if (verbs !== null) auth.authorize(verbs[0], name, verbs[1])
}

export function authorizeCommand(auth: AuthContext, command: ClientCommand, state: Replica['state']): void {
  if (command.op === OP.cancelWait) return
  authorizeOp(auth, command.op, command.op === OP.accessChange || command.op === OP.backupRecord ? '' : command.name)
  if (command.op === OP.workerLeave && command.token === 0) auth.authorize('pool:set', command.name)
  if (command.op !== OP.quotaSet && command.op !== OP.quotaDelete) return
  // During a rolling upgrade the state machine does not check this yet.
  if (state.format >= RIGHTS_FORMAT) return
  const after = command.op === OP.quotaSet ? command.spec : null
  const missing = missingQuotaRight(auth.rights, (name) => state.quota(name)?.spec, command.name, after)
  if (missing !== null) throw new ProtocolError('FORBIDDEN', `${auth.principal} ${missing}`)
}

/** Adds the caller's groups to a command whose permissions the state machine evaluates. */
export function withCallerGroups({ groups }: AuthContext, command: ClientCommand): ClientCommand {
  if (groups === '') return command
  const evaluated = command.op === OP.acquire || command.op === OP.quotaSet || command.op === OP.quotaDelete
  return evaluated ? { ...command, groups } : command
}

export function authorizeTake(auth: AuthContext, { mode, items }: TakeRequest): void {
  const readOnly = mode === TAKE.peek || mode === TAKE.check
  for (const { quota } of items) auth.authorize('quota:take', quota, readOnly ? 'quota:read' : undefined)
}

/** A key may be mapped to another quota. If the caller may not read that one, the denial names the requested quota. */
export function redactDenial(
  auth: AuthContext,
  { items }: TakeRequest,
  fields: ExceededFields,
  state: Replica['state'],
): ExceededFields {
  const [detail, retryAfterMs, remaining, limit, resetMs, usedUp, windowMs] = fields
  if (usedUp === undefined || auth.may('quota:read', usedUp) || items.some(({ quota }) => quota === usedUp))
    return fields
  const mapped = items.find(({ quota, key }) =>
    state.quota(quota)?.spec.keys.some((pair) => pair[0] === key && pair[1] === usedUp),
  )
  const { quota } = mapped ?? items[0]!
  return [detail.replace(usedUp, quota), retryAfterMs, remaining, limit, resetMs, quota, windowMs!]
}

/** A caller that may take tokens may also settle them. Resetting a key requires `quota:set`. */
export function authorizeKeyChange(auth: AuthContext, { quota, tokens }: KeyChange): void {
  auth.authorize(tokens === null ? 'quota:set' : 'quota:take', quota)
}
