/**
 * Encodings of pool commands and queries, on the wire and in the log.
 *
 * Request bodies:
 *   poolSet       [seq, lowest, knownMs, name, ...spec (spec.ts), ifVersion or null]
 *   poolDelete    [seq, lowest, knownMs, name, ifVersion or null]
 *   workerJoin    [seq, lowest, knownMs, name, worker, zone, weight, ttlMs, supersedes?]
 *   workerCheckIn [name, worker, token, probe?]          workerLeave [name, worker, token, disposed?]
 *   shardAssign   [seq, lowest, knownMs, name, tenant]   shardFree   [seq, lowest, knownMs, name, tenant]
 *   poolGet [name]    poolList [prefix, after, limit]    shardGet [name, tenant]
 *   poolWatch [name, history?]  (the request ID identifies the watch; see frames.ts)    poolUnwatch [watchId]
 *
 * Fields marked `?` are extensions. A cluster that does not support one yet replies INVALID_ARGUMENT, and the client
 * continues without it.
 *
 * In the log: op, principal, name, the fields that follow `name` above, and the request token if there is one.
 */
import type { RequestToken } from '../commands.js'
import { LIMITS } from '../limits.js'
import { decodeRequestToken, encodeRequestToken } from '../log/request-token.js'
import { OP, type Op } from '../ops.js'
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
import type { PoolCommand } from './commands.js'
import {
  checkTenant,
  checkWorkerId,
  checkWorkerWeight,
  checkZone,
  POOL_FIELDS,
  poolFields,
  poolOfFields,
} from './spec.js'

type PoolOp = PoolCommand['op']

/** Number of required fields after the name. */
const OWN_FIELDS: Readonly<Record<PoolOp, number>> = {
  [OP.poolSet]: POOL_FIELDS + 1,
  [OP.poolDelete]: 1,
  [OP.workerJoin]: 4,
  [OP.workerCheckIn]: 2,
  [OP.workerLeave]: 2,
  [OP.shardAssign]: 1,
  [OP.shardFree]: 1,
}
const REQUEST_FIELDS = 4
const EXTENSIBLE: ReadonlySet<PoolOp> = new Set([OP.workerJoin, OP.workerCheckIn, OP.workerLeave])

/** The expected number of fields after the name, given that `count` are present, not counting a request token. */
const ownCount = (op: PoolOp, count: number): number =>
  EXTENSIBLE.has(op) && count === OWN_FIELDS[op] + 1 ? count : OWN_FIELDS[op]

/** Whether the command has an extension field, which only POOL_REPLACEMENT_FORMAT and later can read. */
export const hasPoolExtension = (command: object): boolean =>
  'supersedes' in command || 'probe' in command || 'disposed' in command

export function isPoolCommand(op: number): op is PoolOp {
  return Object.hasOwn(OWN_FIELDS, op)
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
      return [...poolFields(c.spec), c.ifVersion ?? null]
    case OP.poolDelete:
      return [c.ifVersion ?? null]
    case OP.workerJoin:
      return [c.worker, c.zone, c.weight, c.ttlMs, ...optional(c.supersedes)]
    case OP.workerCheckIn:
      return [c.worker, c.token, ...optional(c.probe)]
    case OP.workerLeave:
      return [c.worker, c.token, ...optional(c.disposed)]
    case OP.shardAssign:
    case OP.shardFree:
      return [c.tenant]
  }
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
      return { op, ...target, spec: poolOfFields(f, 0), ...conditionOf(f[POOL_FIELDS]), request }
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
        ...(f.length > 4 && { supersedes: checkToken(f[4], 'supersedes') }),
        request,
      }
    case OP.workerCheckIn:
    case OP.workerLeave: {
      const tokenMin = op === OP.workerLeave ? 0 : 1
      const token = checkInteger(f[1], 'token', tokenMin, LIMITS.tokenMax)
      const grant = { ...target, worker: checkWorkerId(f[0]), token }
      if (op === OP.workerLeave) return { op, ...grant, ...(flagAt(f, 2, 'disposed') && { disposed: true }) }
      return { op, ...grant, ...(flagAt(f, 2, 'probe') && { probe: true }) }
    }
    case OP.shardAssign:
    case OP.shardFree:
      return { op, ...target, tenant: checkTenant(f[0]), request }
  }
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

export interface PoolWatchQuery {
  readonly name: string
  /** The client can read maps that carry the pool's history. */
  readonly history: boolean
}

export function parsePoolWatch(fields: readonly unknown[]): PoolWatchQuery {
  if (fields.length !== 2) checkCount(fields, 1, 'poolWatch')
  return { name: checkName(fields[0], 'name'), history: flagAt(fields, 1, 'history') }
}
