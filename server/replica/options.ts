/** What a replica is made of: the wiring brings the log, the store and the machine; tests also bring narrower limits. */

import type { ReplicatedLog } from '../log/index.js'
import type { Clock, Random, Telemetry } from '../ports/index.js'
import type { Headroom, Store } from '../storage/index.js'
import type { CheckpointOptions } from './apply/checkpoint.js'
import type { RetentionOptions } from './apply/history-retention.js'
import type { GatheringOptions } from './propose/batch-queue.js'
import type { FreshMachine, MachineInUse, StateMachine } from './state-machine.js'

export interface ReplicaOptions extends GatheringOptions, CheckpointOptions, RetentionOptions {
  readonly log: ReplicatedLog
  readonly store: Store
  readonly machine: StateMachine
  readonly clock: Clock
  readonly random: Random
  readonly telemetry: Telemetry
  readonly memberId: string
  /** Watches the disk: what that is for, disk/space-guard.ts says. Left out: nobody watches. */
  readonly headroom?: Pick<Headroom, 'low' | 'check'>
  /** Left out: that of the limits. */
  readonly rememberedMax?: number
  /** This member's memory budget for the state (propose/state-budget.ts). Default: the largest there can be. */
  readonly stateBytesMax?: number
  /** For a snapshot to be loaded into; left out: the usual one. */
  readonly freshMachine?: () => FreshMachine
  /** Where clients and members reach this one, for the others to tell; '' or left out: nothing is said. */
  readonly url?: string
  readonly peerUrl?: string
  /** Ends the process: a disk that hangs, a machine that throws. Nobody gets an answer afterwards. */
  readonly fatal: (error: Error) => void
}

/** As the parts of a replica have it. */
export interface PartsOptions extends Omit<ReplicaOptions, 'machine'> {
  readonly machine: MachineInUse
  readonly headroom: Pick<Headroom, 'low' | 'check'>
}
