/** Earlier names of public exports, kept for compatibility. */
import { type Environment, systemEnvironment } from './core/environment.js'
import type { LeaseWork } from './lease/lease.js'
import type { PoolInput } from './pool/types.js'
import type { AdmissionBasis, QuotaInput, TryTakeResult } from './quota/types.js'
import type { LeadDecision } from './types.js'

/** @deprecated Use {@link QuotaInput}. */
export type QuotaWish = QuotaInput
/** @deprecated Use {@link PoolInput}. */
export type PoolWish = PoolInput
/** @deprecated Use {@link systemEnvironment}. */
export const systemWorld = systemEnvironment
/** @deprecated Use {@link Environment}. */
export type World = Environment
/** @deprecated Use {@link LeaseWork}. */
export type UnderLease<T> = LeaseWork<T>
/** @deprecated Use {@link TryTakeResult}. */
export type TryTaken = TryTakeResult
/** @deprecated Use {@link LeadDecision}. */
export type LeadVerdict = LeadDecision
/** @deprecated Use {@link AdmissionBasis}. */
export type TakenHow = AdmissionBasis
