/**
 * Reads defaults from the code that applies them. Most are private to a module, or in another language, so they cannot be
 * imported. A quotation of the code stands in: if the code no longer contains it, the page cannot be generated.
 */
import { readFileSync } from 'node:fs'
import { LIMITS } from '@leasehold/protocol'

export type Value = number | string | boolean

export interface Language {
  readonly folder: string
  /** The files with the constants that other files use. */
  readonly constants: readonly string[]
  /** The names whose values are not in those files. */
  readonly builtIns: Readonly<Record<string, Value>>
}

export const NODE: Language = {
  folder: 'client',
  constants: ['ratelimit/in-flight.ts', 'ratelimit/caller-address.ts'],
  builtIns: {
    true: true,
    false: false,
    'Number.POSITIVE_INFINITY': Number.POSITIVE_INFINITY,
    ...Object.fromEntries(Object.entries(LIMITS).map(([name, value]) => [`LIMITS.${name}`, value])),
  },
}

export const PYTHON: Language = {
  folder: 'python/src/leasehold',
  constants: ['lease.py', '_leases/watch.py', '_runtime/lease_clock.py'],
  builtIns: { True: true, False: false, 'math.inf': Number.POSITIVE_INFINITY },
}

/** Durations are in milliseconds. */
export const GO: Language = {
  folder: 'go',
  constants: ['check.go', 'client.go'],
  builtIns: {
    'time.Millisecond': 1,
    'time.Second': 1_000,
    'time.Minute': 60_000,
    'time.Hour': 3_600_000,
    Fail: 'Fail',
    Deny: 'Deny',
  },
}

/** Stands for the default in a quotation. */
const HOLE = '«»'
/** A literal, a name, or a product of those. */
const EXPRESSION = String.raw`("[^"]*"|'[^']*'|[\w.]+(?: ?\* ?[\w.]+)*)`
/** `const A = 1`, or in Python also `A, B = 1, 2`. */
const CONSTANTS = /^\t?(?:export )?(?:const )?(\w+(?:, \w+)*) += (.+?)(?: +(?:#|\/\/).*)?$/gm

const read = ({ folder }: Language, file: string): string =>
  readFileSync(new URL(`../../../../${folder}/${file}`, import.meta.url), 'utf8')

/** Throws unless the file contains `quotation`. */
export function assertQuoted(language: Language, file: string, quotation: string): void {
  if (!read(language, file).includes(quotation))
    throw new Error(`${language.folder}/${file} must contain: ${quotation}`)
}

/** The value of the expression at `«»`. Throws unless the file contains the quotation, with the same value each time. */
export function valueIn(language: Language, file: string, quotation: string): Value {
  const pattern = new RegExp(quotation.split(HOLE).map(RegExp.escape).join(EXPRESSION), 'g')
  const found = new Set(
    read(language, file)
      .matchAll(pattern)
      .map(([, expression]) => expression!),
  )
  if (found.size !== 1) throw new Error(`${language.folder}/${file} must have one value for: ${quotation}`)
  return evaluate(language, file, [...found][0]!)
}

function evaluate(language: Language, file: string, expression: string): Value {
  if (/^['"]/.test(expression)) return expression.slice(1, -1)
  if (expression.includes('*'))
    return expression
      .split('*')
      .reduce((product, factor) => product * Number(evaluate(language, file, factor.trim())), 1)
  if (/^\d/.test(expression)) return Number(expression.replaceAll('_', ''))
  if (expression in language.builtIns) return language.builtIns[expression]!
  for (const candidate of [file, ...language.constants])
    for (const [, names, values] of read(language, candidate).matchAll(CONSTANTS)) {
      const at = names!.split(', ').indexOf(expression)
      if (at !== -1) return evaluate(language, candidate, values!.split(', ')[at]!)
    }
  throw new Error(`cannot find the constant ${expression} of ${language.folder}/${file}`)
}
