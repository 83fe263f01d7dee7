/** What the replica needs of the machine: the log's only consumer, and the state that readers see. */
import type { Machine, StoredTable } from '../machine/index.js'

/** What was applied here, for readers: the machine, but for what changes it. */
export type AppliedState = Omit<Machine, 'apply' | 'loaded' | 'tables' | 'position' | 'horizonMs' | 'audit'>

export interface StateMachine extends AppliedState, Pick<Machine, 'apply' | 'loaded'> {
  readonly tables: readonly Pick<StoredTable, 'changeCount' | 'storedChangeCount'>[]
}

/** One whose tables storage can load. */
export interface FreshMachine extends StateMachine {
  readonly tables: readonly StoredTable[]
}

/** The machine that entries are applied to now. A snapshot puts another one in its place, so nobody keeps `current`. */
export interface MachineInUse {
  current: StateMachine
}
