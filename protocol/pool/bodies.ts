/**
 * Encodings of pool commands and queries, on the wire and in the log.
 *
 * Request bodies:
 *   poolSet       [seq, lowest, knownMs, name, ...spec (spec.ts), ifVersion or null, (metaBytesMax, sizedTenantsMax)?]
 *   poolDelete    [seq, lowest, knownMs, name, ifVersion or null]
 *   workerJoin    [seq, lowest, knownMs, name, worker, zone, weight, ttlMs, supersedes?, (meta or null, takeover)?]
 *   workerCheckIn [name, worker, token, probe?]
 *   workerLeave   [name, worker, token, disposed?, keepPlace?, crashed?]
 *   workerCordon  [seq, lowest, knownMs, name, worker, cordoned]
 *   shardSizeSet  [seq, lowest, knownMs, name, tenant, size or null]
 *   shardAssign   [seq, lowest, knownMs, name, tenant]   shardFree   [seq, lowest, knownMs, name, tenant]
 *   poolGet [name]    poolList [prefix, after, limit]    shardGet [name, tenant]
 *   poolWatch [name]  (the request ID identifies the watch; see frames.ts)    poolUnwatch [watchId]
 *
 * Fields marked `?` are extensions, omitted unless used. If the cluster does not support `supersedes`, `probe`,
 * `disposed` or `crashed` yet, it replies INVALID_ARGUMENT and the client continues without. The others have no
 * fallback. `supersedes` may be null.
 *
 * In the log: op, principal, name, the fields that follow `name` above, and the request token if there is one.
 */
import type { RequestToken } from '../commands.js'
import { POOL_EXIT_FORMAT, POOL_REPLACEMENT_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { decodeRequestToken, encodeRequestToken } from '../log/request-token.js'
import { OP, type Op } from '../ops.js'
import { invalidArgument } from '../protocol-error.js'
import {
  checkBoolean,
  checkCount,
  checkInteger,
  checkNatural,
  checkText,
  checkToken,
  checkTtlMs,
} from '../validate/checks.js'
import { checkName } from '../validate/names.js'
import type { PoolCommand, WorkerLeave } from './commands.js'
import {
  checkStoredSize,
  checkTenant,
  checkWorkerId,
  checkWorkerMeta,
  checkWorkerWeight,
  checkZone,
  POOL_FIELDS,
  poolFields,
  poolOfFields,
  routingFields,
} from './spec.js'

type PoolOp = PoolCommand['op']

/**
 * The valid numbers of fields after the name, starting with the required ones. They differ by less than REQUEST_FIELDS,
 * so the length of a logged command shows whether it has a request token.
 */
const FIELD_COUNTS: Readonly<Record<PoolOp, readonly [number, ...number[]]>> = {
  [OP.poolSet]: [POOL_FIELDS + 1, POOL_FIELDS + 3],
  [OP.poolDelete]: [1],
  [OP.workerJoin]: [4, 5, 7],
  [OP.workerCheckIn]: [2, 3],
  [OP.workerLeave]: [2, 3, 4, 5],
  [OP.workerCordon]: [2],
  [OP.shardAssign]: [1],
  [OP.shardFree]: [1],
  [OP.shardSizeSet]: [2],
}
const REQUEST_FIELDS = 4

/** The expected number of fields after the name, given that `count` are present, not counting a request token. */
const ownCount = (op: PoolOp, count: number): number => (FIELD_COUNTS[op].includes(count) ? count : FIELD_COUNTS[op][0])

/** Whether only POOL_ROUTING_FORMAT and later can read the command. */
export function needsRoutingFormat(c: PoolCommand): boolean {
  if (c.op === OP.poolSet) return routingFields(c.spec).length > 0
  return c.op === OP.workerCordon || c.op === OP.shardSizeSet || 'meta' in c || 'takeover' in c || 'keepPlace' in c
}

/** Whether the command has an extension field, which only POOL_REPLACEMENT_FORMAT and later can read. */
export const hasPoolExtension = (command: object): boolean =>
  'supersedes' in command || 'probe' in command || 'disposed' in command

/** Whether the command has an extension field that this format cannot read. */
export const hasEarlyPoolExtension = (command: object, format: number): boolean =>
  (format < POOL_REPLACEMENT_FORMAT && hasPoolExtension(command)) || (format < POOL_EXIT_FORMAT && 'crashed' in command)

export function isPoolCommand(op: number): op is PoolOp {
  return Object.hasOwn(FIELD_COUNTS, op)
}

/** Whether the command is deduplicated by request token. The others are idempotent through their fencing token. */
const hasRequest = (op: PoolOp): boolean => op !== OP.workerCheckIn && op !== OP.workerLeave

/** Parses a request body. `request` parses the request token in the first three fields. Throws ProtocolError. */
export function parsePoolCommand(
  op: PoolOp,
  fields: readonly unknown[],
  principal: string,
  request: () => RequestToken,
): PoolCommand {
  const nameAt = hasRequest(op) ? 3 : 0
  checkCount(fields, nameAt + 1 + ownCount(op, fields.length - nameAt - 1), OP_NAMES[op])
  const name = checkName(fields[nameAt], 'name')
  return buildCommand(op, principal, name, fields.slice(nameAt + 1), hasRequest(op) ? request() : null)
}

export function poolCommandFields(c: PoolCommand): readonly unknown[] {
  return [c.op, c.principal, c.name, ...ownFields(c), ...encodeRequestToken('request' in c ? c.request : null)]
}

/** Decodes a logged command. Throws ProtocolError if it is malformed or unknown to this version. */
export function poolCommandOfFields(op: PoolOp, f: readonly unknown[]): PoolCommand {
  const end = 3 + Math.max(ownCount(op, f.length - 3), ownCount(op, f.length - 3 - REQUEST_FIELDS))
  const request = decodeRequestToken(f, end, OP_NAMES[op])
  return buildCommand(op, checkText(f[1], 'principal'), checkText(f[2], 'name'), f.slice(3, end), request)
}

function ownFields(c: PoolCommand): readonly unknown[] {
  switch (c.op) {
    case OP.poolSet:
      return [...poolFields(c.spec), c.ifVersion ?? null, ...routingFields(c.spec)]
    case OP.poolDelete:
      return [c.ifVersion ?? null]
    case OP.workerJoin:
      return [c.worker, c.zone, c.weight, c.ttlMs, ...joinExtensions(c)]
    case OP.workerCheckIn:
      return [c.worker, c.token, ...optional(c.probe)]
    case OP.workerLeave:
      if (c.crashed) return [c.worker, c.token, true, false, true]
      return [c.worker, c.token, ...(c.keepPlace ? [false, true] : optional(c.disposed))]
    case OP.workerCordon:
      return [c.worker, c.cordoned]
    case OP.shardSizeSet:
      return [c.tenant, c.size]
    case OP.shardAssign:
    case OP.shardFree:
      return [c.tenant]
  }
}

/** The fields of a join that follow `ttlMs`. */
export function joinExtensions(join: {
  readonly supersedes?: number | undefined
  readonly meta?: string | undefined
  readonly takeover?: boolean
}): readonly (string | number | boolean | null)[] {
  const { supersedes = null, meta = null, takeover = false } = join
  if (meta !== null || takeover) return [supersedes, meta, takeover]
  return supersedes === null ? [] : [supersedes]
}

const optional = (value: unknown): readonly unknown[] => (value === undefined ? [] : [value])
/** An optional boolean field; false if it is absent. */
const flagAt = (f: readonly unknown[], at: number, field: string): boolean =>
  f.length > at && checkBoolean(f[at], field)

function buildCommand(
  op: PoolOp,
  principal: string,
  name: string,
  f: readonly unknown[],
  request: RequestToken | null,
): PoolCommand {
  const target = { principal, name }
  switch (op) {
    case OP.poolSet:
      return {
        op,
        ...target,
        spec: poolOfFields(f, 0, f.slice(POOL_FIELDS + 1)),
        ...conditionOf(f[POOL_FIELDS]),
        request,
      }
    case OP.poolDelete:
      return { op, ...target, ...conditionOf(f[0]), request }
    case OP.workerJoin:
      return {
        op,
        ...target,
        worker: checkWorkerId(f[0]),
        zone: checkZone(f[1]),
        weight: checkWorkerWeight(f[2]),
        ttlMs: checkTtlMs(f[3]),
        ...parseJoinExtensions(f.slice(4)),
        request,
      }
    case OP.workerCheckIn:
    case OP.workerLeave: {
      const tokenMin = op === OP.workerLeave ? 0 : 1
      const token = checkInteger(f[1], 'token', tokenMin, LIMITS.tokenMax)
      const grant = { ...target, worker: checkWorkerId(f[0]), token }
      if (op === OP.workerLeave) return { op, ...grant, ...parseLeaveExtensions(f, token) }
      return { op, ...grant, ...(flagAt(f, 2, 'probe') && { probe: true }) }
    }
    case OP.workerCordon:
      return { op, ...target, worker: checkWorkerId(f[0]), cordoned: checkBoolean(f[1], 'cordoned'), request }
    case OP.shardSizeSet:
      return { op, ...target, tenant: checkTenant(f[0]), size: checkStoredSize(f[1]), request }
    case OP.shardAssign:
    case OP.shardFree:
      return { op, ...target, tenant: checkTenant(f[0]), request }
  }
}

function parseJoinExtensions([supersedes = null, meta = null, takeover = false]: readonly unknown[]) {
  const text = checkWorkerMeta(meta)
  return {
    ...(supersedes !== null && { supersedes: checkToken(supersedes, 'supersedes') }),
    ...(text !== null && { meta: text }),
    ...(checkBoolean(takeover, 'takeover') && { takeover: true as const }),
  }
}

function parseLeaveExtensions(
  f: readonly unknown[],
  token: number,
): Pick<WorkerLeave, 'disposed' | 'keepPlace' | 'crashed'> {
  const disposed = flagAt(f, 2, 'disposed')
  const crashed = flagAt(f, 4, 'crashed')
  if (crashed && !disposed) throw invalidArgument('crashed needs disposed: give both, or neither')
  if (!flagAt(f, 3, 'keepPlace')) return { ...(disposed && { disposed }), ...(crashed && { crashed }) }
  if (token === 0) throw invalidArgument("keepPlace needs the worker's token: cordon the worker to stop its requests")
  if (disposed) throw invalidArgument('give disposed or keepPlace, not both')
  return { keepPlace: true }
}

const conditionOf = (value: unknown): { ifVersion?: number } =>
  value === null ? {} : { ifVersion: checkNatural(value, 'ifVersion') }

const OP_NAMES = Object.fromEntries(Object.entries(OP).map(([name, op]) => [op, name])) as Readonly<Record<Op, string>>

export interface ShardQuery {
  readonly name: string
  readonly tenant: string
}

export function parseShardGet(fields: readonly unknown[]): ShardQuery {
  checkCount(fields, 2, 'shardGet')
  return { name: checkName(fields[0], 'name'), tenant: checkTenant(fields[1]) }
}

/** Returns the pool's name. */
export function parsePoolWatch(fields: readonly unknown[]): string {
  checkCount(fields, 1, 'poolWatch')
  return checkName(fields[0], 'name')
}
