/**
 * Messages between the scan worker (scan-worker.ts) and the main thread (worker-scan.ts). Errors are sent as plain
 * objects, because structured cloning would drop the `code` that `translateError` matches on.
 */
import type { PackedRows } from '../ports/index.js'

/** The range to scan. Both threads must open the LevelDB under exactly the same path. */
export interface Reading {
  readonly path: string
  /** Key bounds as strings: `gte <= key < lt`. */
  readonly gte: string
  readonly lt: string
  readonly chunkRows: number
  readonly chunkBytesMax: number
}

/** Maximum number of chunks that the worker reads ahead of the consumer. */
export const CHUNKS_AHEAD = 4

/** Sent to the worker: `more` when a chunk has been consumed, `stop` to cancel the scan. */
export type Wish = 'more' | 'stop'

/** Sent by the worker. A scan is complete only if its last message is `end`. */
export type Word = { readonly rows: PackedRows } | { readonly end: true } | { readonly failure: Failure }

export interface Failure {
  readonly code: string | undefined
  readonly message: string
  readonly cause: Failure | null
}

export function failureOf(error: unknown): Failure {
  if (!(error instanceof Error)) return { code: undefined, message: String(error), cause: null }
  const { code, message, cause } = error as NodeJS.ErrnoException
  return { code, message, cause: cause instanceof Error ? failureOf(cause) : null }
}

export function errorOf({ code, message, cause }: Failure): Error {
  const error = new Error(message, cause === null ? {} : { cause: errorOf(cause) })
  return code === undefined ? error : Object.assign(error, { code })
}
