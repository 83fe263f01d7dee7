/** What the parts of a simulated quarter share. */
import type { TakeCluster } from '../takes/cluster.js'
import type { Calendar } from './calendar.js'
import type { Charge, Ledger } from './ledger.js'

export interface Business {
  readonly cluster: TakeCluster
  readonly calendar: Calendar
  readonly ledger: Ledger
  /** The true date. */
  readonly dateMs: () => number
  /** The keys that have signed up. */
  readonly customers: string[]
  /** The reservations that have been admitted, and whose settle has not been sent. */
  readonly reserved: Set<Charge>
  /** The name that callers take from. */
  quota: string
}

export const PLANS = ['trial', 'pro', 'team'] as const
