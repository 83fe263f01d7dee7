/**
 * Validates and encodes the settings of a quota: the fields of its spec that have one scalar value. spec.ts declares
 * them. The original settings have fixed positions. Each later one is `tagged`, and is omitted everywhere if absent.
 */
import { isAbsent } from '../codec/optional.js'
import type { Field, Tagged } from '../operations/fields.js'

export interface QuotaSetting<T = unknown> extends Field<T> {
  /** It decides how much of its parent the quota gets, so changing it needs a permission on the parent. */
  readonly affectsParent: boolean
  /** The flag of `quota set`, and the field in a file of `apply`. For a setting that defaults to true, it negates. */
  readonly flag: { readonly name: string; readonly format?: 'name'; readonly value?: string; readonly help: string }
}

export type SettingsOf<Values> = { readonly [Name in keyof Required<Values>]: QuotaSetting<Required<Values>[Name]> }

export type Scalar = string | number | boolean | null

/** Precedes each tagged setting. Nothing else that can follow a spec starts with it. */
const TAGGED = null

export function settingsCodec<Values extends object>(settings: SettingsOf<Values>) {
  type Name = keyof Values & string
  const all = Object.entries(settings) as [Name, Omit<QuotaSetting, 'optional'> & { readonly optional?: Tagged }][]
  const fixed = all.flatMap(([name, { optional }]) => (optional === undefined ? name : []))
  const tagged = all.flatMap(([name, { optional }]) => (optional === undefined ? [] : { name, ...optional }))
  const presentIn = (values: Values) => tagged.filter((one) => !isAbsent(one, values[one.name]))
  return {
    fixedCount: fixed.length,

    /** Fills in defaults. Throws ProtocolError INVALID_ARGUMENT, naming the setting. */
    check(given: Readonly<Record<string, unknown>>): Values {
      const values: Record<string, unknown> = {}
      for (const [name, setting] of all) {
        const value = given[name] === undefined ? setting.default : given[name]
        if (setting.optional === undefined || !isAbsent(setting.optional, value))
          values[name] = setting.check(value, name)
      }
      return values as Values
    },

    writeFixed: (values: Values) => fixed.map((name) => values[name] as Scalar),

    writeTagged: (values: Values) =>
      presentIn(values).flatMap(({ name, tag }) => [TAGGED, tag, values[name] as Scalar]),

    /** Returns unchecked values, and the index after the last tagged setting that this version knows. */
    read(fields: readonly unknown[], fixedAt: number, taggedAt: number) {
      const values = Object.fromEntries(fixed.map((name, index) => [name, fields[fixedAt + index]]))
      let end = taggedAt
      for (const { name, tag } of tagged) {
        if (fields[end] !== TAGGED || fields[end + 1] !== tag) continue
        values[name] = fields[end + 2]
        end += 3
      }
      return { values, end }
    },

    /** The formats that introduced the tagged settings that are present. */
    formatsOf: (values: Values) => presentIn(values).map(({ format }) => format),
  }
}
