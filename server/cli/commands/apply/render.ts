/** Formats fields as YAML, and a change as a diff of its fields. */
import { printable } from '../../io/output.js'
import { actionOf, type Change } from './changes.js'
import { explicitFields, type Fields, isList, isSameValue, type Value } from './kind.js'

/** Text that every YAML version reads as a string without quotes: a word, a rate or a duration. */
const PLAIN = /^(?!(y|n|yes|no|on|off|true|false|null)$)([a-z][\w./:@-]*(?<!:)|\d+\/\w+(:\d+)?|\d+(ms|[smhd]))$/i
/** YAML's limit on a key that is not introduced by `?`. */
const IMPLICIT_KEY_MAX = 1_024

/** Quotes and escapes here, so that the filter on standard output finds nothing more to escape. */
function inline(value: Value): string {
  if (typeof value === 'string') return PLAIN.test(value) ? value : printable(JSON.stringify(value))
  if (typeof value !== 'object') return String(value)
  if (isList(value)) return `[${value.map(inline).join(', ')}]`
  return `{${[...value].map(([key, item]) => `${inline(key)}: ${inline(item)}`).join(', ')}}`
}

/** Maps and lists of maps get a line per entry, so that they merge well in version control. */
export function yamlText(fields: Fields, indent = ''): string {
  const lines = [...fields].map(([name, value]) => {
    const text = inline(name)
    const key = text.length < IMPLICIT_KEY_MAX ? `${indent}${text}:` : `${indent}? ${text}\n${indent}:`
    if (value instanceof Map && value.size > 0) return `${key}\n${yamlText(value, `${indent}  `)}`
    if (!isList(value) || !(value[0] instanceof Map)) return `${key} ${inline(value)}\n`
    return `${key}\n${value.map((item) => `${indent}  - ${inline(item)}\n`).join('')}`
  })
  return lines.join('')
}

export interface FieldChange {
  /** Such as `rate`, or `plans.pro` for an entry of a map. */
  readonly field: string
  readonly before: Value | null
  readonly after: Value | null
}

/** An update shows the default that a field leaves or returns to. A creation or deletion omits defaults. */
export function fieldChanges({ kind, before, after }: Change): FieldChange[] {
  const fields = (spec: unknown): Fields => {
    if (spec === null) return new Map()
    return before === null || after === null ? explicitFields(kind, spec) : kind.fieldsOf(spec)
  }
  return compare(fields(before), fields(after), (field) => field)
}

function compare(from: Fields, to: Fields, label: (key: string) => string): FieldChange[] {
  return [...new Set([...from.keys(), ...to.keys()])].flatMap((key) => {
    const [before, after] = [from.get(key), to.get(key)]
    if (isSameValue(before, after)) return []
    if (![before, after].every((value) => value === undefined || value instanceof Map))
      return [{ field: label(key), before: before ?? null, after: after ?? null }]
    return compare(
      (before ?? new Map()) as Fields,
      (after ?? new Map()) as Fields,
      (entry) => `${label(key)}.${inline(entry)}`,
    )
  })
}

export function diffText(change: Change): string {
  const action = actionOf(change)
  const lines = fieldChanges(change).map(({ field, before, after }) => {
    const values = action === 'update' ? [before, after] : [before ?? after]
    return `    ${field}: ${values.map((value) => (value === null ? '(none)' : inline(value))).join(' -> ')}\n`
  })
  return `${{ create: '+', update: '~', delete: '-' }[action]} ${change.kind.noun} ${change.name}\n${lines.join('')}`
}
