/**
 * Options as callers write them. In plain JavaScript nobody else notices one that does not exist, and `ttlMs` for `ttl` would mean a lease of ten
 * seconds. So one that is misspelt is refused. Others are told of, once each, and do no harm: programs may keep other things in the same object.
 * Where all is well it costs a look at each name, and nothing is made.
 */

import { invalidArgument, type LeaseholdError } from '../errors.js'

/** The names of a call's options: as many as its type has, or it does not compile. */
export type KnownOptions<Options> = { readonly [Name in keyof Required<Options>]: true }

/** Strange options that are remembered, so that each is told of once. */
const WARNINGS_MAX = 100

/** Whom it is told, and what has been. */
export interface OptionWarnings {
  readonly warnedOptions: Set<string>
  readonly warn: (detail: string) => void
}

/** For what is made without a client. */
export const PROCESS_WARNINGS: OptionWarnings = {
  warnedOptions: new Set(),
  warn: (detail) => process.emitWarning(detail, 'LeaseholdWarning'),
}

/** Throws INVALID_ARGUMENT for a misspelt option. `call`: what has these options, for people. */
export function checkOptionNames<Options extends object>(
  warnings: OptionWarnings,
  call: string,
  options: Options,
  known: KnownOptions<Options>,
): void {
  for (const option in options) if (known[option] !== true) handleUnknownOption(warnings, call, option, options, known)
}

/** For what is made once: there nothing else is kept in the same object, and whatever does not exist is refused. */
export function rejectUnknownOptions<Options extends object>(
  what: string,
  options: Options,
  known: KnownOptions<Options>,
): void {
  for (const option of Object.keys(options)) {
    if (!Object.hasOwn(known, option)) throw unknownOptionError(what, option, closestName(option, Object.keys(known)))
  }
}

function handleUnknownOption(
  { warnedOptions, warn }: OptionWarnings,
  call: string,
  option: string,
  options: object,
  known: object,
): void {
  const names = Object.keys(known)
  const ignored = names.includes(option) || !Object.hasOwn(options, option)
  if (ignored || (options as Record<string, unknown>)[option] === undefined) return
  const suggestion = closestName(option, names)
  if (suggestion !== null && !Object.hasOwn(options, suggestion)) throw unknownOptionError(call, option, suggestion)
  const name = `${call} ${option}`
  if (warnedOptions.has(name) || warnedOptions.size >= WARNINGS_MAX) return
  warnedOptions.add(name)
  warn(`${call} has no option ${option}, and goes on without it; there are ${names.join(', ')}`)
}

function unknownOptionError(what: string, option: string, suggestion: string | null): LeaseholdError {
  const help = suggestion === null ? '' : `: did you mean ${suggestion}?`
  return invalidArgument(`${what} has no option ${option}${help}`)
}

/** The one that was meant, or null. Slips keep the first letter: `host` is not meant as `cost`. */
function closestName(option: string, names: readonly string[]): string | null {
  const normalized = normalize(option)
  let best: string | null = null
  let bestDistance = Number.POSITIVE_INFINITY
  for (const name of names) {
    const other = normalize(name)
    const distance = normalized[0] === other[0] ? editDistance(normalized, other) : Number.POSITIVE_INFINITY
    if (distance > Math.max(1, Math.floor(other.length / 4)) || distance >= bestDistance) continue
    best = name
    bestDistance = distance
  }
  return best
}

/** As people write it in other places: without a unit, in any case, with or without hyphens. */
const normalize = (name: string): string =>
  name
    .replace(/(?<=[a-z])(?:Ms|Millis|Seconds|_ms)$/, '')
    .replace(/[-_]/g, '')
    .toLowerCase()

/** Letters that are missing, that are too many or wrong, and neighbours that changed places. */
function editDistance(a: string, b: string): number {
  let before: number[] = []
  let last = Array.from({ length: b.length + 1 }, (_, j) => j)
  for (let i = 1; i <= a.length; i++) {
    const row = [i]
    for (let j = 1; j <= b.length; j++) {
      const same = a[i - 1] === b[j - 1]
      row[j] = Math.min(last[j]! + 1, row[j - 1]! + 1, last[j - 1]! + (same ? 0 : 1))
      const swapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1]
      if (swapped) row[j] = Math.min(row[j]!, before[j - 2]! + 1)
    }
    before = last
    last = row
  }
  return last[b.length]!
}
