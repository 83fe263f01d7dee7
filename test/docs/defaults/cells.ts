/** The cells of the table of defaults: an option of one client, and its default as that client's code has it. */
import { commands } from '@leasehold/server/cli'
import { assertQuoted, GO, type Language, NODE, PYTHON, type Value, valueIn } from './sources.js'

export interface Cell {
  /** In Node.js, with the type that documents it: `WithLeaseOptions.ttl`. */
  readonly option: string
  /** A duration is a number of milliseconds, or text with a unit. */
  readonly value: Value
  /** The value is a number in which 1 means a second. */
  readonly inSeconds?: boolean
  /** The value describes the default in words. */
  readonly isProse?: boolean
}

/** A cell quotes the code that applies the default, with `«»` in place of the value. */
function cellsOf(language: Language, inSeconds = false) {
  const quoted = (option: string, file: string, quotation: string): Cell => ({
    option,
    value: valueIn(language, file, quotation),
    inSeconds,
  })
  return Object.assign(quoted, {
    /** For a default that is computed. */
    prose(option: string, value: string, file: string, quotation: string): Cell {
      assertQuoted(language, file, quotation)
      return { option, value, isProse: true }
    },
    /** For an option that the client only passes on, so that the cluster's default applies. */
    passed(option: string, value: Value, file: string): Cell {
      const name = option.split('.').at(-1)!
      assertQuoted(language, file, language === GO ? `\t${name} ` : ` ${name}${language === NODE ? '?' : ''}: `)
      return { option, value }
    },
  })
}

export const node = cellsOf(NODE)
export const python = cellsOf(PYTHON, true)
export const go = cellsOf(GO)

/** A property of a request's schema, or a field of an operation, which the HTTP API has under the same name. */
export function http(fields: Readonly<Record<string, object>>, option: string): Cell {
  const value = (fields[option] as { default?: Value } | undefined)?.default
  if (value === undefined) throw new Error(`the field ${option} must have a default`)
  return { option, value }
}

/** A flag whose default is left to the cluster names it in its help. */
export function cli(command: string, name: string): Cell {
  const flag = commands.find((one) => one.name === command)?.flags[name]
  const value = flag?.default ?? /\(default: "?(.*?)"?\)/.exec(flag?.help ?? '')?.[1]
  if (value === undefined) throw new Error(`"${command} --${name}" must have a default`)
  return { option: `--${name}`, value, isProse: flag?.default === undefined && String(value).includes(' ') }
}
