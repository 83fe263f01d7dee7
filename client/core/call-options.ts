/** What every request can be told: how long it may take, who calls it off, and how much it would be missed. Checked here, for all of them. */
import { CRITICALITY, type Criticality, durationMs } from '@leasehold/protocol'
import { checked, LeaseholdError } from '../errors.js'
import type { AskOptions } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import type { Core } from './context.js'
import { heedOptions, type Known, WAIT_OPTIONS } from './unknown-options.js'

/** Undefined where nothing is said. Throws INVALID_ARGUMENT. */
export function criticalityOf(name: unknown): Criticality | undefined {
  if (name === undefined) return undefined
  if (typeof name === 'string' && Object.hasOwn(CRITICALITY, name)) return CRITICALITY[name as keyof typeof CRITICALITY]
  const names = Object.keys(CRITICALITY).join(', ')
  const detail = `criticality must be one of ${names}, not ${String(name)}`
  throw new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })
}

export function timeoutOf({ timeoutMs }: Core, { timeout }: WaitOptions): number {
  return timeout === undefined ? timeoutMs : checked(() => durationMs(timeout, 'timeout'))
}

/** Throws INVALID_ARGUMENT. `call`: what was called, for people. `known`: its options, where it has others than every call. */
export function parseCallOptions<Options extends WaitOptions>(
  core: Core,
  call: string,
  options: Options,
  known: Known<Options> = WAIT_OPTIONS as Known<Options>,
): AskOptions {
  heedOptions(core, call, options, known)
  const { signal, criticality } = options
  return { signal, timeoutMs: timeoutOf(core, options), criticality: criticalityOf(criticality) }
}
