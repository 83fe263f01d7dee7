/** The faults of the etcd engine: those of etcd, of requests and watches, and the loss or removal of members. */
import type { Transaction } from '@leasehold/server/ports'
import type { Keys } from '#server/log/external/index.js'
import type { Fate } from '../../../server/log/external/model/index.js'
import { LATENCY_MS, LATENCY_MS_MAX, type SimulatedEtcd } from '../env/etcd.js'
import type { Member } from '../env/member.js'
import type { Prng } from '../env/prng.js'
import { AimedTakeovers } from './aimed-takeovers.js'
import type { FaultKind } from './fault-kinds.js'
import type { EngineFaults, FaultContext, StartedFault } from './nemesis.js'

const FATES: Partial<Record<FaultKind, Fate>> = {
  'etcd request lost': 'lostRequest',
  'etcd reply lost': 'lostReply',
  'etcd write late': 'lateExecution',
  'etcd write duplicated': 'duplicateExecution',
  'etcd error after write': 'errorAfterExecution',
}
/** Probabilities that a request meets its fate while one of those faults is active. */
const FATE_CHANCES = [0.1, 0.4, 0.9]
const OUTAGES = ['refused', 'silent'] as const
/** Long enough for the leader to notice that a member's links have closed. */
const NOTICED_MS = 50

export class EtcdFaults implements EngineFaults {
  readonly #context: FaultContext
  readonly #etcd: SimulatedEtcd
  readonly #rng: Prng
  readonly #takeovers: AimedTakeovers
  /** The active faults of requests. */
  readonly #fates = new Set<{ readonly kind: FaultKind; readonly chance: number }>()

  constructor(context: FaultContext, etcd: SimulatedEtcd, keys: Keys, rng: Prng) {
    this.#context = context
    this.#etcd = etcd
    this.#rng = rng
    this.#takeovers = new AimedTakeovers(context, etcd, keys, rng)
    etcd.intercept = (member, transaction) =>
      this.#takeovers.intercept(member, transaction) ?? this.#chooseFate(member, transaction)
  }

  begin(kind: FaultKind, member: Member): StartedFault {
    switch (kind) {
      case 'disk wiped':
        return void member.wipe()
      case 'all disks wiped':
        for (const each of this.#context.members) each.wipe()
        return undefined
      case 'member removed':
        return this.#remove(member)
      case 'cut off from etcd':
        return this.#etcd.cutOff(member.name, this.#rng.pick(OUTAGES))
      case 'etcd quorum lost':
        return this.#loseQuorum()
      case 'etcd slow':
        return this.#slowDown()
      case 'etcd space alarm':
        return this.#raiseAlarm()
      case 'watch broken':
      case 'watch silent':
      case 'watch compacted':
        return this.#disturbWatch(kind, member)
      case 'takeover during an append':
      case 'takeover during a snapshot':
      case 'takeover during a takeover':
        return this.#takeovers.arm(kind)
      default:
        return this.#enableFate(kind)
    }
  }

  onElected(): void {
    this.#takeovers.onElected()
  }

  /** Marks etcd as degraded until the returned function has run `undo`. */
  #degrade(undo: () => void): () => void {
    this.#etcd.degradations++
    return () => {
      this.#etcd.degradations--
      undo()
    }
  }

  #enableFate(kind: FaultKind): () => void {
    const fault = { kind, chance: this.#rng.pick(FATE_CHANCES) }
    this.#fates.add(fault)
    return this.#degrade(() => this.#fates.delete(fault))
  }

  /** Reads meet the same fates, but only writes are counted. */
  #chooseFate(member: string, { success }: Transaction): Fate {
    for (const { kind, chance } of this.#fates) {
      if (!this.#etcd.isReachable(member) || !this.#rng.chance(chance)) continue
      if (success.some((operation) => operation.kind !== 'get')) this.#context.note(kind, member)
      return FATES[kind]!
    }
    return 'normal'
  }

  #loseQuorum(): StartedFault {
    const { model } = this.#etcd
    if (model.outage !== null) return null
    model.outage = this.#rng.pick(OUTAGES)
    return () => {
      model.outage = null
    }
  }

  #slowDown(): StartedFault {
    const { faults } = this.#etcd.model
    if (faults.latencyMs !== LATENCY_MS) return null
    faults.latencyMs = [1, this.#rng.pick([30, 150, LATENCY_MS_MAX])]
    return this.#degrade(() => {
      faults.latencyMs = LATENCY_MS
    })
  }

  /** etcd rejects writes, and still answers reads. */
  #raiseAlarm(): StartedFault {
    const { model } = this.#etcd
    if (model.alarm) return null
    model.alarm = true
    return this.#degrade(() => model.reclaimSpace())
  }

  #disturbWatch(kind: FaultKind, { name }: Member): StartedFault {
    const client = this.#etcd.watcher(name)
    if (client === null) return null
    if (kind === 'watch broken') return void client.breakWatches()
    if (kind === 'watch silent') return void client.silenceWatches()
    // The watch lags, and the operator's compaction overtakes it.
    const lagMs = this.#rng.between(50, 400)
    client.faults.watchLagMs = lagMs
    this.#context.scheduler.after(lagMs, () => this.#etcd.model.compact())
    return () => {
      client.faults.watchLagMs = 0
    }
  }

  /** Stops a member and removes it. It registers again when it restarts. */
  #remove(member: Member): null {
    const { scheduler, leader, note, onDisruption } = this.#context
    member.crash('killed')
    scheduler.after(NOTICED_MS, () => {
      const replica = leader()
      if (replica === undefined) return
      onDisruption()
      replica.changeMembers({ kind: 'remove', member: member.name }).then(
        () => note('member removed', member.name),
        () => {},
      )
    })
    return null
  }
}
