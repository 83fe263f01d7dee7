/** What every request can be told: how long it may take, who calls it off, and how much it would be missed. Checked here, for all of them. */

import {
  CRITICALITY,
  type Criticality,
  checkLimit,
  checkName,
  checkPrefix,
  durationMs,
  LIMITS,
} from '@leasehold/protocol/core'
import { checked, invalidArgument } from '../errors.js'
import type { WaitOptions } from '../types.js'
import { checkOptionNames, type KnownOptions, type OptionWarnings } from '../util/unknown-options.js'
import type { RequestDeps, RequestOptions } from './request.js'

/** What it takes to validate a caller's options and send its request. */
export interface RpcDeps extends RequestDeps, OptionWarnings {
  /** The client's default timeout. */
  readonly timeoutMs: number
}

export const WAIT_OPTIONS: KnownOptions<WaitOptions> = { signal: true, timeout: true, criticality: true }

/** Undefined where nothing is said. Throws INVALID_ARGUMENT. */
export function parseCriticality(name: unknown): Criticality | undefined {
  if (name === undefined) return undefined
  if (typeof name === 'string' && Object.hasOwn(CRITICALITY, name)) return CRITICALITY[name as keyof typeof CRITICALITY]
  const names = Object.keys(CRITICALITY).join(', ')
  throw invalidArgument(`criticality must be one of ${names}, not ${String(name)}`)
}

/** Throws INVALID_ARGUMENT. `call`: what was called, for people. `known`: its options, where it has others than every call. */
export function parseCallOptions<Options extends WaitOptions>(
  deps: OptionWarnings & Pick<RpcDeps, 'timeoutMs'>,
  method: string,
  options: Options,
  known: KnownOptions<Options> = WAIT_OPTIONS as KnownOptions<Options>,
): RequestOptions {
  checkOptionNames(deps, method, options, known)
  const { signal, timeout, criticality } = options
  const timeoutMs = timeout === undefined ? deps.timeoutMs : checked(() => durationMs(timeout, 'timeout'))
  return { signal, timeoutMs, criticality: parseCriticality(criticality) }
}

type PageOptions = WaitOptions &
  Readonly<{ prefix?: string | undefined; after?: string | undefined; limit?: number | undefined }>

export const PAGE_OPTIONS: KnownOptions<PageOptions> = { ...WAIT_OPTIONS, prefix: true, after: true, limit: true }

/** Validates the options of a listing, and returns the request's fields. */
export function pageQuery({ prefix = '', after, limit = LIMITS.pageDefault }: PageOptions): readonly unknown[] {
  return checked(() => [
    checkPrefix(prefix, 'prefix'),
    after === undefined || after === null ? null : checkName(after, 'after'),
    checkLimit(limit),
  ])
}
