/**
 * The log encoding of commands: MessagePack arrays that start with the op number. Storage has already verified the
 * checksums, but decoding is still strict and throws on any shape unknown to this version.
 *
 *   acquire    [1, principal, name, holder, ttlMs, waitMs, priority, lockDelayMs, meta, scope, key, lowest, knownMs]
 *   renew      [2, principal, name, token]         release [3, principal, name, token]
 *   transfer   [4, principal, name, token, to]     revoke  [5, principal, name, scope, key, lowest, knownMs]
 *   cancelWait [6, principal, scope, key]
 *   quotaSet   [7, principal, name, ...spec (quota/spec.ts), scope, key, lowest, knownMs]
 *   quotaDelete [8, principal, name, scope, key, lowest, knownMs]
 *   9 to 15, 38, 39  pools: see pool/bodies.ts
 *   keyPlanSet [33, principal, name, key, plan, scope, key, lowest, knownMs]
 *   34         API keys and roles: see access/records.ts
 *   quotaPause [35, principal, name, durationMs, scope, key, lowest, knownMs]
 *   keyBlock   [36, principal, name, key, durationMs, scope, key, lowest, knownMs]
 *   backupRecord [40, principal, takenAtMs]
 *   noop       [64]              sweep [65]        register [66, member, nonce, url, peerUrl, formatMax]
 *   waiterLost [67, waiter]      trimHistory [68, through]        raiseTokens [69, floor]
 *   configure  [70, ...(peer, address, roles)], see peers.ts
 *   allocate   [71, ...draws], see quota/records.ts
 *   trimTombstones [72, keepRows]       storeKeySet [73, source, ifVersion, keys]
 *   extendOffers [74, byMs]
 *
 * A command without a request token ends before `scope`. A conditional quotaSet or quotaDelete appends `ifVersion`.
 * An acquire appends `slots` if it is above 1, and a revoke its `token` if it has one.
 * An acquire, quotaSet or quotaDelete ends with the caller's `groups`, if any: the only optional last field that is
 * text. register omits `formatMax` if the process supports only the first format.
 */

import { accessFields, accessOfFields } from '../access/records.js'
import { fencingToken, historySeq, waiterId } from '../brands.js'
import { pack, unpack } from '../codec/pack.js'
import type { Acquire, Command, QuotaDelete, QuotaSet, Revoke, WithGroups } from '../commands.js'
import { INTERNAL_OP, OP } from '../ops.js'
import { configurationFields, configurationOfFields, memberFields, memberOfFields } from '../peers.js'
import { isPoolCommand, poolCommandFields, poolCommandOfFields } from '../pool/bodies.js'
import { invalidArgument } from '../protocol-error.js'
import { allocateFields, allocateOfFields } from '../quota/records.js'
import { quotaFields, quotaOfFields } from '../quota/spec.js'
import { checkArray, checkCount, checkInteger, checkNatural, checkText, checkToken } from '../validate/checks.js'
import { describe } from '../validate/text.js'
import { checkRequestKey, decodeRequestToken, encodeRequestToken } from './request-token.js'

/** A batch is an array of flat arrays. The number of items is bounded only by the input's size. */
const BATCH_BOUNDS = { depthMax: 2, itemsMax: Number.MAX_SAFE_INTEGER }

/** The longest MessagePack header of an array or a string, and the longest number. */
const HEADER_BYTES_MAX = 5
const SCALAR_BYTES_MAX = 9
/** Per UTF-16 code unit. */
const UTF8_BYTES_MAX = 3

/** One batch of commands, one byte string. */
export function encodeCommands(commands: readonly Command[]): Uint8Array {
  const batch = new Array<readonly unknown[]>(commands.length)
  for (let i = 0; i < commands.length; i++) batch[i] = commandFields(commands[i]!)
  return pack(batch)
}

/** An upper bound of the bytes that a command adds to a batch. It follows from the fields that are encoded. */
export function commandBytesMax(command: Command): number {
  let bytes = HEADER_BYTES_MAX
  for (const field of commandFields(command))
    bytes += typeof field === 'string' ? HEADER_BYTES_MAX + UTF8_BYTES_MAX * field.length : SCALAR_BYTES_MAX
  return bytes
}

/** Decodes a batch. Throws ProtocolError if it is malformed or unknown to this version. */
export function decodeCommands(bytes: Uint8Array): Command[] {
  const batch = unpack(bytes, 0, bytes.length, BATCH_BOUNDS)
  const commands = new Array<Command>(batch.length)
  for (let i = 0; i < batch.length; i++) commands[i] = commandOfFields(checkArray(batch[i], 'command'))
  return commands
}

function commandFields(c: Command): readonly unknown[] {
  switch (c.op) {
    case OP.acquire:
      return withGroups(c, (c.slots ?? 1) === 1 ? acquireFields(c) : [...acquireFields(c), c.slots])
    case OP.renew:
    case OP.release:
      return [c.op, c.principal, c.name, c.token]
    case OP.transfer:
      return [c.op, c.principal, c.name, c.token, c.to]
    case OP.revoke:
      return c.token === undefined ? namedFields(c) : [...namedFields(c), c.token]
    case OP.quotaDelete:
      return withGroups(c, [...namedFields(c), ...conditionFields(c)])
    case OP.quotaSet:
      return withGroups(c, quotaSetFields(c))
    case OP.keyPlanSet:
      return [c.op, c.principal, c.name, c.key, c.plan, ...encodeRequestToken(c.request)]
    case OP.quotaPause:
      return [c.op, c.principal, c.name, c.durationMs, ...encodeRequestToken(c.request)]
    case OP.keyBlock:
      return [c.op, c.principal, c.name, c.key, c.durationMs, ...encodeRequestToken(c.request)]
    case OP.accessChange:
      return accessFields(c)
    case OP.backupRecord:
      return [c.op, c.principal, c.takenAtMs]
    case OP.cancelWait:
      return [c.op, c.principal, c.scope, c.key]
    case OP.poolSet:
    case OP.poolDelete:
    case OP.workerJoin:
    case OP.workerCheckIn:
    case OP.workerLeave:
    case OP.shardAssign:
    case OP.shardFree:
    case OP.workerCordon:
    case OP.shardSizeSet:
      return poolCommandFields(c)
    case INTERNAL_OP.noop:
    case INTERNAL_OP.sweep:
      return [c.op]
    case INTERNAL_OP.register:
      return [c.op, ...memberFields(c)]
    case INTERNAL_OP.waiterLost:
      return [c.op, c.waiter]
    case INTERNAL_OP.trimTombstones:
      return [c.op, c.keepRows]
    case INTERNAL_OP.storeKeySet:
      return [c.op, c.source, c.ifVersion, c.keys]
    case INTERNAL_OP.extendOffers:
      return [c.op, c.byMs]
    case INTERNAL_OP.trimHistory:
      return [c.op, c.through]
    case INTERNAL_OP.raiseTokens:
      return [c.op, c.floor]
    case INTERNAL_OP.configure:
      return [c.op, ...configurationFields(c.configuration)]
    case INTERNAL_OP.allocate:
      return allocateFields(c)
  }
}

const withGroups = ({ groups }: WithGroups, fields: readonly unknown[]): readonly unknown[] =>
  groups === undefined ? fields : [...fields, groups]

function acquireFields(c: Acquire): readonly unknown[] {
  const r = c.request
  if (r === null) return [c.op, c.principal, c.name, c.holder, c.ttlMs, c.waitMs, c.priority, c.lockDelayMs, c.meta]
  return [
    c.op,
    c.principal,
    c.name,
    c.holder,
    c.ttlMs,
    c.waitMs,
    c.priority,
    c.lockDelayMs,
    c.meta,
    r.scope,
    r.key,
    r.lowest,
    r.knownMs,
  ]
}

function namedFields(c: Revoke | QuotaDelete): readonly unknown[] {
  return [c.op, c.principal, c.name, ...encodeRequestToken(c.request)]
}

function quotaSetFields(c: QuotaSet): readonly unknown[] {
  return [c.op, c.principal, c.name, ...quotaFields(c.spec), ...encodeRequestToken(c.request), ...conditionFields(c)]
}

function conditionFields({ ifVersion }: QuotaSet | QuotaDelete): readonly unknown[] {
  return ifVersion === undefined ? [] : [ifVersion]
}

function commandOfFields(f: readonly unknown[]): Command {
  const op = f[0]
  switch (op) {
    case OP.acquire:
      if (endsWithGroups(f, 9)) return decodeWithGroups(f)
      return hasTrailer(f, 9)
        ? { ...acquireOfFields(f.slice(0, -1)), slots: checkInteger(f.at(-1), 'slots', 2, Number.MAX_SAFE_INTEGER) }
        : acquireOfFields(f)
    case OP.renew:
    case OP.release:
      checkCount(f, 4, 'renew or release')
      return { op, principal: checkText(f[1], 'principal'), name: checkText(f[2], 'name'), token: decodeToken(f[3]) }
    case OP.transfer:
      checkCount(f, 5, 'transfer')
      return {
        op,
        principal: checkText(f[1], 'principal'),
        name: checkText(f[2], 'name'),
        token: decodeToken(f[3]),
        to: checkText(f[4], 'to'),
      }
    case OP.revoke:
      return hasTrailer(f, 3) ? { ...revokeOfFields(f.slice(0, -1)), token: decodeToken(f.at(-1)) } : revokeOfFields(f)
    case OP.quotaDelete: {
      if (endsWithGroups(f, 3)) return decodeWithGroups(f)
      const { condition, rest } = splitCondition(f, 3)
      return { op, ...decodeTarget(f), request: decodeRequestToken(rest, 3, 'revoke or quotaDelete'), ...condition }
    }
    case OP.quotaSet: {
      const { spec, end } = quotaOfFields(f, 3)
      if (endsWithGroups(f, end)) return decodeWithGroups(f)
      const { condition, rest } = splitCondition(f, end)
      return { op, ...decodeTarget(f), spec, request: decodeRequestToken(rest, end, 'quotaSet'), ...condition }
    }
    case OP.keyPlanSet: {
      const plan = f[4] === null ? null : checkText(f[4], 'plan')
      return {
        op,
        ...decodeTarget(f),
        key: checkText(f[3], 'key'),
        plan,
        request: decodeRequestToken(f, 5, 'keyPlanSet'),
      }
    }
    case OP.quotaPause: {
      const durationMs = checkNatural(f[3], 'durationMs')
      return { op, ...decodeTarget(f), durationMs, request: decodeRequestToken(f, 4, 'quotaPause') }
    }
    case OP.keyBlock: {
      const [key, durationMs] = [checkText(f[3], 'key'), checkNatural(f[4], 'durationMs')]
      return { op, ...decodeTarget(f), key, durationMs, request: decodeRequestToken(f, 5, 'keyBlock') }
    }
    case OP.accessChange:
      return accessOfFields(f)
    case OP.backupRecord:
      checkCount(f, 3, 'backupRecord')
      return { op, principal: checkText(f[1], 'principal'), takenAtMs: checkNatural(f[2], 'takenAtMs') }
    case OP.cancelWait:
      checkCount(f, 4, 'cancelWait')
      return {
        op,
        principal: checkText(f[1], 'principal'),
        scope: checkText(f[2], 'scope'),
        key: checkRequestKey(f[3]),
      }
    default:
      return typeof op === 'number' && isPoolCommand(op) ? poolCommandOfFields(op, f) : internalOfFields(f)
  }
}

function acquireOfFields(f: readonly unknown[]): Acquire {
  return {
    op: OP.acquire,
    principal: checkText(f[1], 'principal'),
    name: checkText(f[2], 'name'),
    holder: checkText(f[3], 'holder'),
    ttlMs: checkNatural(f[4], 'ttlMs'),
    waitMs: checkNatural(f[5], 'waitMs'),
    priority: checkInteger(f[6], 'priority', Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER),
    lockDelayMs: checkNatural(f[7], 'lockDelayMs'),
    meta: f[8] === null ? null : checkText(f[8], 'meta'),
    request: decodeRequestToken(f, 9, 'acquire'),
  }
}

function revokeOfFields(f: readonly unknown[]): Revoke {
  return { op: OP.revoke, ...decodeTarget(f), request: decodeRequestToken(f, 3, 'revoke or quotaDelete') }
}

function internalOfFields(f: readonly unknown[]): Command {
  const op = f[0]
  switch (op) {
    case INTERNAL_OP.noop:
    case INTERNAL_OP.sweep:
      checkCount(f, 1, 'noop or sweep')
      return { op }
    case INTERNAL_OP.register:
      checkCount(f, f.length === 6 ? 6 : 5, 'register')
      return { op, ...memberOfFields(f, 1) }
    case INTERNAL_OP.waiterLost:
      checkCount(f, 2, 'waiterLost')
      return { op, waiter: waiterId(checkNatural(f[1], 'waiter')) }
    case INTERNAL_OP.trimTombstones:
      checkCount(f, 2, 'trimTombstones')
      return { op: INTERNAL_OP.trimTombstones, keepRows: checkNatural(f[1], 'keepRows') }
    case INTERNAL_OP.storeKeySet:
      checkCount(f, 4, 'storeKeySet')
      return {
        op,
        source: f[1] === null ? null : checkText(f[1], 'source'),
        ifVersion: checkNatural(f[2], 'ifVersion'),
        keys: f[3] === null ? null : checkText(f[3], 'keys'),
      }
    case INTERNAL_OP.extendOffers:
      checkCount(f, 2, 'extendOffers')
      return { op: INTERNAL_OP.extendOffers, byMs: checkNatural(f[1], 'byMs') }
    case INTERNAL_OP.trimHistory:
      checkCount(f, 2, 'trimHistory')
      return { op, through: historySeq(checkNatural(f[1], 'through')) }
    case INTERNAL_OP.raiseTokens:
      checkCount(f, 2, 'raiseTokens')
      return { op, floor: decodeToken(f[1]) }
    case INTERNAL_OP.configure:
      return { op, configuration: configurationOfFields(f, 1) }
    case INTERNAL_OP.allocate:
      return allocateOfFields(f)
    default:
      throw invalidArgument(`unknown operation in command: ${describe(op)}`)
  }
}

const decodeTarget = (f: readonly unknown[]) => ({
  principal: checkText(f[1], 'principal'),
  name: checkText(f[2], 'name'),
})

/** Whether groups follow the optional fields that start at `at`. Those end in a number. */
const endsWithGroups = (f: readonly unknown[], at: number): boolean =>
  f.length > at && typeof f.at(-1) === 'string' && (f.length === at + 1 || typeof f.at(-2) === 'number')

const decodeWithGroups = (f: readonly unknown[]): Command => ({
  ...(commandOfFields(f.slice(0, -1)) as Acquire | QuotaSet | QuotaDelete),
  groups: f.at(-1) as string,
})

/** Whether one more field follows the optional request token at `at`. */
const hasTrailer = (f: readonly unknown[], at: number): boolean => f.length === at + 1 || f.length === at + 5

/** Splits off the optional `ifVersion`, which follows the optional request token at `at`. */
function splitCondition(f: readonly unknown[], at: number) {
  if (!hasTrailer(f, at)) return { condition: {}, rest: f }
  return { condition: { ifVersion: checkNatural(f.at(-1), 'ifVersion') }, rest: f.slice(0, -1) }
}

function decodeToken(value: unknown) {
  return fencingToken(checkToken(value))
}
