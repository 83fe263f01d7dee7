/**
 * Branded number types, so that the compiler rejects a term passed as an index. Brands have no runtime cost. Cast only
 * where a value is created or decoded.
 */

declare const brand: unique symbol
type Branded<Name extends string> = number & { readonly [brand]: Name }

/** Identifies one grant. Strictly increasing from 1, below 2^53, and never reused. */
export type FencingToken = Branded<'FencingToken'>
/** A Raft term. Starts at 1. */
export type Term = Branded<'Term'>
/** Position of an entry in the replicated log. The first entry has index 1; 0 means "before the first". */
export type LogIndex = Branded<'LogIndex'>
/** Cluster time: integer milliseconds since bootstrap, as assigned by the leaders. */
export type ClusterMs = Branded<'ClusterMs'>
/** Unix time in milliseconds. Informational only: no decision depends on it. */
export type WallMs = Branded<'WallMs'>
/** Sequence number of a history event. The first event is 1; 0 means "before the first". */
export type HistorySeq = Branded<'HistorySeq'>
/** An incarnation number: identifies one process lifetime of a member. Assigned cluster-wide, starting at 1. */
export type Incarnation = Branded<'Run'>
/** Identifies a queued acquire in the state machine. */
export type WaiterId = Branded<'WaiterId'>

export const fencingToken = (n: number) => n as FencingToken
export const term = (n: number) => n as Term
export const logIndex = (n: number) => n as LogIndex
export const clusterMs = (n: number) => n as ClusterMs
export const wallMs = (n: number) => n as WallMs
export const historySeq = (n: number) => n as HistorySeq
export const incarnation = (n: number) => n as Incarnation
export const waiterId = (n: number) => n as WaiterId
