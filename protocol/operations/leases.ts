/** Operations on leases. A reply's `remainingMs` is measured at the attempt that it answers, never an earlier one. */

import type { ClusterMs, WaiterId } from '../brands.js'
import { checkRequestKey, checkSeq } from '../codec/layout.js'
import { listOf, nested, omittedIf, oneOf, optional, type ReplyOf, reply } from '../codec/reply.js'
import { ACKNOWLEDGE_FORMAT, FIRST_FORMAT, KEEP_LEASE_FORMAT, SLOTS_FORMAT, WAIT_FOREVER_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkString } from '../validate/checks.js'
import { EMPTY, GROUPS, NEXT, PAGE, REPLAYED } from './common.js'
import {
  flag,
  integer,
  NAME,
  named,
  natural,
  nullable,
  scalar,
  TOKEN,
  tagged,
  text,
  trailing,
  withDefault,
} from './fields.js'
import { command, query } from './operation.js'
import {
  type AttemptOptions,
  afterWindowField,
  attemptFields,
  callFields,
  checkReport,
  checkStart,
  daemonField,
  dateField,
  JOB_HELD_FIELD,
  type JobCall,
  RECORDED_FIELD,
  type RecordStart,
  reportFields,
  startFields,
} from './outcomes.js'
import { claimFields, SCHEDULED_RUN_FIELD } from './schedules.js'

const META = nullable(
  text(`Text for others to read, at most ${LIMITS.metaBytesMax} bytes`, (value, name) =>
    checkString(value, name, LIMITS.metaBytesMax),
  ),
)
const HOLDER = named('Who holds the lease')
const TTL_MS = natural('The requested time to live')
const SLOT = natural('The slot that the grant occupies, from 0; no other current holder has it')
const SLOTS = integer(1, Number.MAX_SAFE_INTEGER, 'The slots of the acquire; 1 means that the grant is exclusive')
const SLOT_UNLESS_EXCLUSIVE = { slot: omittedIf(SLOT, 0), slots: omittedIf(SLOTS, 1, 'joined') }

/** A lease, or a worker's membership in a pool, whose `holder` is then the worker's ID. */
export const GRANTED = reply({
  token: TOKEN,
  ttlMs: TTL_MS,
  remainingMs: natural(
    'Time left on the lease. Count it from before you sent the request, and subtract a margin for clock ' + 'drift',
  ),
  replayed: REPLAYED,
  holder: HOLDER,
  /** Members always send it, but the OpenAPI document has it as optional. */
  clusterMs: optional(
    natural<ClusterMs>(
      'Cluster time of execution. If it advances faster than your clock, shorten the validity to match',
    ),
  ),
  ...SLOT_UNLESS_EXCLUSIVE,
  recorded: RECORDED_FIELD,
  run: SCHEDULED_RUN_FIELD,
})

const { recorded: _recorded, run: _run, ...PLAIN_GRANT } = GRANTED.fields

/** Encodes a grant without a record as GRANTED does, but faster, so that plain locks do not pay for records. */
export const PLAIN_GRANTED = reply(PLAIN_GRANT)

/** An acquire's reply with code OFFERED. */
export const OFFER = reply({
  token: TOKEN,
  claimWithinMs: natural('Claim the offer by renewing within this time'),
  ttlMs: natural('Time to live of the lease, starting when the offer is claimed'),
  replayed: REPLAYED,
  ...SLOT_UNLESS_EXCLUSIVE,
})

/** An acquire's reply with code QUEUED. The final reply follows with the same request ID. */
export const WAITING = reply({ waiter: natural<WaiterId>('Identifies the place in the queue') })

const ENDS_IN_MS = natural('Time until the lease expires, the offer lapses or the lock-delay ends, depending on state')

/** Code LEASE_HELD. It describes the holder that expires first, or during a lock-delay the last holder. */
export const HELD = reply({
  holder: HOLDER,
  remainingMs: ENDS_IN_MS,
  meta: META,
  replayed: REPLAYED,
  job: JOB_HELD_FIELD,
})

export const HANDED_OVER = reply({ replayed: REPLAYED })

const STATE = oneOf(
  ['held', 'offered', 'delayed'],
  '`offered`: a waiter may claim it. `delayed`: it is in its lock-delay',
)

export const HOLDER_VIEW = reply({
  holder: HOLDER,
  token: TOKEN,
  slot: SLOT,
  slots: SLOTS,
  ttlMs: TTL_MS,
  remainingMs: ENDS_IN_MS,
  state: STATE,
  meta: META,
})

/** A lease, described by its oldest holder. */
export const LEASE_VIEW = reply({
  name: named('The lease'),
  holder: HOLDER,
  token: TOKEN,
  ttlMs: TTL_MS,
  remainingMs: ENDS_IN_MS,
  state: STATE,
  waiters: natural('Acquire requests waiting for this lease'),
  meta: META,
  ...SLOT_UNLESS_EXCLUSIVE,
  holderCount: omittedIf(
    natural('Slots in use, including offers and lock-delays. One holder can have several'),
    1,
    'joined',
  ),
  /** The next oldest holders. A listing has none, because clients reject arrays nested that deep. */
  others: omittedIf(listOf(HOLDER_VIEW), []),
})

export type Granted = ReplyOf<typeof GRANTED>
export type HolderView = ReplyOf<typeof HOLDER_VIEW>
export type LeaseView = ReplyOf<typeof LEASE_VIEW>

/** A lease as the library and the HTTP API return it. */
export function leaseInfoOf({ slot, slots, holderCount, others, ...lease }: LeaseView) {
  const { holder, token, ttlMs, remainingMs, state, meta } = lease
  const oldest: HolderView = { holder, token, slot, slots, ttlMs, remainingMs, state, meta }
  return { ...lease, holders: [oldest, ...others], holderCount }
}

/** Selects one holder of a lease. */
const ONE_HOLDER = trailing(
  { ...TOKEN, schema: { ...TOKEN.schema, description: 'Only the holder with this fencing token' } },
  { format: SLOTS_FORMAT },
)

/** What a holder does with its fencing token, which makes it idempotent. */
const BY_HOLDER = {
  format: FIRST_FORMAT,
  fields: { name: NAME, token: TOKEN },
  permissions: ['lease:hold'],
  requestToken: null,
  growth: null,
  sessions: true,
} as const

/** What a session does to its own idempotency records. */
const ON_RECORDS = {
  format: ACKNOWLEDGE_FORMAT,
  workClass: 'release',
  permissions: null,
  requestToken: null,
  growth: null,
  sessions: true,
} as const
const SESSION_SCOPE = { ...text("The scope of the session's request tokens"), from: 'caller' } as const
const SEQ = integer(1, Number.MAX_SAFE_INTEGER, "A sequence number of the session's requests")

/** Whether an acquire joins the queue if the lease is held. */
export const mayWait = (acquire: { readonly waitMs: number; readonly waitForever?: boolean }): boolean =>
  acquire.waitMs > 0 || acquire.waitForever === true

type Acquiring = RecordStart &
  AttemptOptions &
  JobCall &
  Parameters<typeof mayWait>[0] & {
    readonly lockDelayMs: number
    readonly slots?: number
    readonly scheduled?: boolean
  }

function checkAcquire(acquire: Acquiring): void {
  checkStart(acquire)
  if (acquire.scheduled === true) checkClaim(acquire)
  if ((acquire.ageMs ?? acquire.startError) !== undefined) checkJobCall(acquire)
  if (acquire.attempts === undefined) {
    if (acquire.window !== undefined) throw invalidArgument('window needs attempts')
    if (acquire.afterWindow !== undefined) throw invalidArgument('afterWindow needs attempts')
    if (acquire.atLeastMs !== undefined && acquire.ageMs === undefined)
      throw invalidArgument('atLeastMs needs attempts or ageMs')
    if (acquire.retryDelayMs !== undefined) throw invalidArgument('retryDelayMs needs attempts')
  } else if (acquire.record !== 'job') throw invalidArgument('attempts needs record "job"')
  else if (mayWait(acquire) || acquire.lockDelayMs > 0 || (acquire.slots ?? 1) > 1)
    throw invalidArgument('attempts cannot be combined with a wait, a lock-delay or slots')
}

function checkClaim(claim: Acquiring): void {
  const { record, attempts, ageMs, startError, expectEveryMs, daemon, lockDelayMs, slots = 1 } = claim
  if (record !== 'job') throw invalidArgument('scheduled needs record "job"')
  if (
    (attempts ?? ageMs ?? startError ?? expectEveryMs ?? daemon) !== undefined ||
    mayWait(claim) ||
    lockDelayMs > 0 ||
    slots > 1
  )
    throw invalidArgument('scheduled cannot be combined with a wait, a lock-delay, slots or the other fields of a job')
}

function checkJobCall(acquire: Acquiring): void {
  if (acquire.record !== 'job') throw invalidArgument('ageMs and startError need record "job"')
  if (mayWait(acquire) || acquire.window !== undefined)
    throw invalidArgument('ageMs and startError cannot be combined with a wait or a window')
  if (acquire.startError !== undefined && acquire.attempts !== undefined)
    throw invalidArgument('startError cannot be combined with attempts; release the attempt with its error instead')
}

export const LEASE_OPS = {
  acquire: command(
    {
      number: 1,
      format: FIRST_FORMAT,
      servedBy: 'handler',
      fields: {
        name: NAME,
        holder: named('Who asks for the lease, such as a host or a process'),
        ttlMs: withDefault(
          integer(LIMITS.ttlMsMin, LIMITS.ttlMsMax, 'The lease expires unless renewed in this time'),
          LIMITS.ttlMsDefault,
        ),
        waitMs: withDefault(integer(0, LIMITS.waitMsMax, 'How long to wait in the queue if the lease is held'), 0),
        priority: withDefault(
          integer(LIMITS.priorityMin, LIMITS.priorityMax, 'Waiters with a higher priority are served first'),
          0,
        ),
        lockDelayMs: withDefault(
          integer(0, LIMITS.lockDelayMsMax, 'How long the lease stays unavailable after it expires or is revoked'),
          0,
        ),
        meta: withDefault(META, null),
        slots: trailing(
          withDefault(
            integer(1, LIMITS.slotsMax, 'The most holders that may share the lease with this grant, itself included'),
            1,
          ),
          { format: SLOTS_FORMAT, absent: 1 },
        ),
        groups: GROUPS,
        waitForever: tagged(flag('Wait without a time limit, instead of for waitMs'), {
          tag: 1,
          format: WAIT_FOREVER_FORMAT,
          absent: false,
        }),
        ...startFields(2),
        ...attemptFields(4),
        ...daemonField(8),
        ...callFields(9),
        ...afterWindowField(11),
        ...dateField(12),
        ...claimFields(13),
      },
      reply: GRANTED,
      workClass: 'acquire',
      permissions: ['lease:hold'],
      requestToken: 'beforeTrailing',
      growth: 'disk',
      sessions: true,
    },
    checkAcquire,
  ),
  renew: command(
    {
      ...BY_HOLDER,
      number: 2,
      fields: { ...BY_HOLDER.fields, ...startFields(1), ...reportFields(3), ...daemonField(7) },
      reply: GRANTED,
      workClass: 'renew',
    },
    (renew) => {
      checkStart(renew)
      checkReport(renew)
    },
  ),
  release: command(
    {
      ...BY_HOLDER,
      number: 3,
      fields: {
        ...BY_HOLDER.fields,
        keepMs: tagged(
          integer(
            1,
            LIMITS.ttlMsMax,
            'Only for a release: keep the lease held for this long under a new fencing token, but not past its ' +
              'expiry. This time also passes during an outage',
          ),
          { tag: 1, format: KEEP_LEASE_FORMAT },
        ),
        ...reportFields(2),
        ...dateField(6),
      },
      servedBy: 'handler',
      reply: HANDED_OVER,
      workClass: 'release',
    },
    checkReport,
  ),
  /** Offers the lease to the waiter whose holder name is `to`. */
  transfer: command({
    ...BY_HOLDER,
    number: 4,
    fields: { name: NAME, token: TOKEN, to: named('The holder name of the waiter that gets the lease') },
    reply: HANDED_OVER,
    workClass: 'release',
  }),
  /** Ends every grant and offer, or the one with `token`. The reply names the oldest. */
  revoke: command({
    number: 5,
    format: FIRST_FORMAT,
    fields: { name: NAME, token: ONE_HOLDER },
    reply: reply({ token: TOKEN, replayed: REPLAYED }),
    workClass: 'acquire',
    permissions: ['lease:operate'],
    requestToken: 'beforeTrailing',
    growth: null,
    sessions: true,
  }),
  /** Cancels a queued acquire, and releases any grant or offer that raced with it. Succeeds even if there is none. */
  cancelWait: command({
    number: 6,
    format: FIRST_FORMAT,
    servedBy: 'handler',
    whileDraining: true,
    fields: {
      scope: { ...text("The scope of the acquire's request token"), from: 'caller' },
      key: scalar<number | string>({ type: 'integer', minimum: 1 }, (seq) => checkSeq(seq, 'seq'), checkRequestKey),
    },
    reply: reply({
      /** Members always send it, but the OpenAPI document has it as optional. */
      matched: optional(flag('Whether the cluster remembers a request with this key from this principal')),
    }),
    workClass: 'release',
    // For the HTTP route, which names the lease. On a session a cancel has no name and needs no permission.
    permissions: ['lease:hold'],
    requestToken: null,
    growth: null,
    sessions: true,
  }),
  /** Raises the ack mark, as a request token with this `lowest` would. */
  acknowledge: command({ ...ON_RECORDS, number: 47, fields: { scope: SESSION_SCOPE, lowest: SEQ }, reply: EMPTY }),
  /** Keeps a request's record even if the ack mark passes it. With `keep` false, acknowledges that request. */
  keepRecord: command({
    ...ON_RECORDS,
    number: 48,
    fields: { scope: SESSION_SCOPE, key: SEQ, keep: flag('Whether the request is still open') },
    reply: reply({ matched: flag('Whether the request has a record') }),
  }),
  get: query({
    number: 16,
    fields: { name: NAME, token: ONE_HOLDER },
    reply: reply({ lease: nested(LEASE_VIEW) }),
    workClass: 'read',
    // A holder needs to check that it still holds the lease, and an acquire would reveal the holder anyway.
    permissions: ['lease:read', 'lease:hold'],
    servedBy: 'barrier',
    paged: false,
  }),
  list: query({
    number: 17,
    fields: PAGE,
    reply: reply({ leases: listOf(LEASE_VIEW), next: NEXT }),
    workClass: 'staleRead',
    permissions: ['lease:read'],
    servedBy: 'barrier',
    paged: true,
  }),
  time: query({
    number: 21,
    fields: {},
    reply: reply({ clusterMs: natural<ClusterMs>('Cluster time') }),
    workClass: 'read',
    permissions: null,
    servedBy: 'member',
    paged: false,
  }),
}
