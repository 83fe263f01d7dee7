/** Writes tables of fields. Fields that an earlier table has described are named, with a link to that table. */
import { table, wrap } from '../markdown.js'
import { code, type Field } from './fields.js'

/** Fewer fields than this are quicker to read again than to look up. */
const SHARED_MIN = 4
/** From this many on, fields are shared even if they are the smaller part of their table. */
const SHARED_MANY = 8

export type Direction = 'request' | 'response'

export const HEADS = {
  request: ['name', 'type', 'default', 'meaning'],
  response: ['name', 'type', 'meaning'],
} as const

interface Listed {
  /** Where the fields are, in Markdown. */
  readonly place: string
  readonly fields: readonly Field[]
}

/** An earlier table, and the fields of the current one that it has described. */
interface Overlap extends Listed {
  readonly shared: readonly Field[]
}

/** Equal for fields that mean the same, even if only one of them is required or has a default. */
const identityOf = ({ name, type, meaning, children }: Field): string =>
  JSON.stringify([name, type, meaning, children.map(identityOf)])

const namesOf = (fields: readonly Field[]): string => fields.map(({ name }) => code(name)).join(', ')

function referenceTo({ place, fields, shared }: Overlap, direction: Direction): string {
  const what = shared.length === fields.length ? `the fields of ${place}` : `${namesOf(shared)}, as in ${place}`
  const hadDefault = ({ name }: Field) => fields.some((one) => one.name === name && one.default !== '')
  const dropsDefaults = direction === 'request' && shared.some((field) => field.default === '' && hadDefault(field))
  return `It has ${what}${dropsDefaults ? ', but without defaults' : ''}.`
}

export class Tables {
  readonly #listed: Listed[] = []

  /** Describes the fields, after the text `lead`. Later tables refer to them by `place`. */
  write(lead: string, place: string, fields: readonly Field[], direction: Direction): string[] {
    const base = this.#closestTo(fields)
    const own = fields.filter((field) => !base?.shared.includes(field))
    const rows = own.flatMap((field) => this.#rowsOf(field, '', place, direction))
    this.#listed.push({ place, fields })
    const text = [lead, base && referenceTo(base, direction), base && rows.length > 0 && 'It also has these:']
    const blocks = [wrap(text.filter(Boolean).join(' '), 0), rows.length > 0 ? table(HEADS[direction], rows) : '']
    return blocks.filter((block) => block !== '')
  }

  /** The first table that has the most of these fields, if it has enough. */
  #closestTo(fields: readonly Field[]): Overlap | undefined {
    const candidates = this.#listed.map((listed) => {
      const known = new Set(listed.fields.map(identityOf))
      return { ...listed, shared: fields.filter((field) => known.has(identityOf(field))) }
    })
    return candidates
      .filter(({ shared }) => shared.length >= Math.max(SHARED_MIN, Math.min(fields.length / 2, SHARED_MANY)))
      .sort((a, b) => b.shared.length - a.shared.length)[0]
  }

  #rowsOf(field: Field, prefix: string, place: string, direction: Direction): string[][] {
    const { name, children, joint } = field
    const path = prefix + name
    const base = this.#closestTo(children)
    if (base?.shared.length === children.length && base.fields.length === children.length) {
      const meaning = [field.meaning, `It has the fields of ${base.place}`].filter(Boolean).join('. ')
      return [rowOf(path, { ...field, meaning }, direction)]
    }
    const inner = children.flatMap((child) => this.#rowsOf(child, path + joint, place, direction))
    this.#listed.push({ place: `${code(path)} in ${place}`, fields: children })
    return [rowOf(path, field, direction), ...inner]
  }
}

export function rowOf(label: string, field: Field, direction: Direction): string[] {
  const { type, range, required, meaning } = field
  if (direction === 'response') return [code(label), required ? type : `${type} (optional)`, meaning]
  return [code(label), range === '' ? type : `${type} (${range})`, required ? 'required' : field.default, meaning]
}
