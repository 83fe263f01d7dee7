/**
 * Operations of a pool's workers. Membership is a lease: a join fails with LEASE_HELD if another process holds the ID,
 * and a check-in with LEASE_LOST if the worker's grant has ended.
 */

import { POOL_EXIT_FORMAT, POOL_FORMAT, POOL_REPLACEMENT_FORMAT, POOL_ROUTING_FORMAT } from '../formats.js'
import { LIMITS } from '../limits.js'
import { invalidArgument } from '../protocol-error.js'
import { checkWorkerMeta } from '../validate/checks.js'
import { checkZone } from '../validate/names.js'
import { EMPTY } from './common.js'
import { type Field, flag, integer, NAME, TOKEN, tagged, text, trailing, withDefault } from './fields.js'
import { GRANTED } from './leases.js'
import { type ArgsOf, command } from './operation.js'

const WORKER_TOKEN: Field<number> = TOKEN
const META = text("What the worker publishes, such as its address; at most the pool's metaBytesMax", checkWorkerMeta)
const REPLACEMENT = { format: POOL_REPLACEMENT_FORMAT } as const

export const WORKER_OPS = {
  /** A worker that joins with the ID of a lost one takes its place. */
  workerJoin: command({
    number: 11,
    format: POOL_FORMAT,
    fields: {
      name: NAME,
      worker: NAME,
      zone: withDefault(text(`Zone name, at most ${LIMITS.zoneBytesMax} bytes`, checkZone), 'default'),
      weight: withDefault(
        integer(1, LIMITS.workerWeightMax, "The worker's relative share of tenants within its zone"),
        1,
      ),
      ttlMs: withDefault(integer(LIMITS.ttlMsMin, LIMITS.ttlMsMax, 'Maximum time between check-ins'), 15_000),
      /** The caller's own earlier fencing token. If that grant still holds the ID, it ends and this one takes over. */
      supersedes: trailing(WORKER_TOKEN, { ...REPLACEMENT, absent: null }),
      /** A join without it clears the previous one. */
      meta: trailing(META, {
        format: POOL_ROUTING_FORMAT,
        absent: null,
      }),
      takeover: trailing(
        flag('Take the ID at once, even if another process has it. Send it only until this process has joined once'),
        {
          format: POOL_ROUTING_FORMAT,
          absent: false,
          presence: 'joined',
        },
      ),
    },
    reply: GRANTED,
    workClass: 'acquire',
    permissions: ['pool:join'],
    requestToken: 'afterTrailing',
    growth: 'disk',
    sessions: true,
  }),
  workerCheckIn: command({
    number: 12,
    format: POOL_FORMAT,
    fields: {
      name: NAME,
      worker: NAME,
      token: WORKER_TOKEN,
      probe: trailing(flag('Only ask whether the grant is still held'), { ...REPLACEMENT, absent: false }),
    },
    reply: GRANTED,
    workClass: 'renew',
    permissions: ['pool:join'],
    requestToken: null,
    growth: null,
    sessions: true,
  }),
  /** Removes a worker from all shards. */
  workerLeave: command(
    {
      number: 13,
      format: POOL_FORMAT,
      fields: {
        name: NAME,
        worker: NAME,
        token: withDefault(integer(0, LIMITS.tokenMax, 'An operator passes 0 for the current holder of the ID'), 0),
        disposed: trailing(flag('It ended without leave(), perhaps by an exception, so it leaves a tombstone'), {
          ...REPLACEMENT,
          absent: false,
        }),
        keepPlace: trailing(flag('Only mark it down, so that it keeps its tenants if it joins within forgetMs'), {
          format: POOL_ROUTING_FORMAT,
          absent: false,
        }),
        crashed: tagged(flag('With disposed: its work is known to have failed, so this is no scale-down'), {
          tag: 1,
          format: POOL_EXIT_FORMAT,
          absent: false,
        }),
      },
      reply: EMPTY,
      workClass: 'release',
      permissions: ['pool:join', 'pool:set'],
      requestToken: null,
      growth: null,
      sessions: true,
    },
    ({ token, disposed, keepPlace, crashed }) => {
      if (crashed && !disposed) throw invalidArgument('crashed needs disposed: give both, or neither')
      if (keepPlace && token === 0)
        throw invalidArgument("keepPlace needs the worker's token; an operator can cordon it instead")
      if (keepPlace && disposed) throw invalidArgument('give disposed or keepPlace, not both')
    },
  ),
}

/** How a worker leaves. */
export type WorkerExit = Omit<ArgsOf<typeof WORKER_OPS.workerLeave>, 'name' | 'worker' | 'token'>
