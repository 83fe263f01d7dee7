/** Lays out the exports of a package by an outline, and renders them as the regions of its reference page. */
import { type Regions, table, wrap } from '../markdown.js'
import type { Comment } from './comments.js'
import type { Export, Field, Method, Shape } from './declarations.js'

export interface Outline {
  /** The classes that serve every feature, so that each of their methods must be listed. Their object is `client`. */
  readonly hubs: readonly string[]
  /** Types with fields that others repeat word for word. The others link to them. */
  readonly shared: readonly string[]
  readonly regions: Readonly<Record<string, readonly string[]>>
}

/** One section of the page. */
interface Entry {
  /** As in the outline and in `{@link}`: `Lease`, or `Lease.release`. */
  readonly name: string
  readonly title: string
  readonly owner: Export
  readonly method?: Method
}

/** A longer signature gets a line for each parameter. */
const SIGNATURE_COLUMNS = 110
const SPEC_PATH = /\bprotocol\/spec\/[\w-]+\.md(?:#[\w-]+)?/g

const code = (text: string): string => (text.includes('`') ? `\`\` ${text} \`\`` : `\`${text}\``)
const anchorOf = ({ title }: Entry): string =>
  title
    .toLowerCase()
    .replaceAll(/[^\w -]/g, '')
    .replaceAll(' ', '-')
const link = (label: string, entry: Entry): string => `[${code(label)}](#${anchorOf(entry)})`
const sentence = (text: string): string => (text.endsWith('.') ? text : `${text}.`)
const oneLine = (text: string): string => text.replaceAll(/\s*\n\s*/g, ' ')
const fieldsOf = ({ shapes }: Export): Field[] => shapes.flatMap(({ fields }) => fields)
const wordingOf = ({ name, type, comment }: Field): string => JSON.stringify([name, type, comment])

/** Wraps each paragraph and list item anew, because links have changed the length of its lines. */
const reflow = (text: string): string =>
  text
    .replaceAll(/(?<!\n)\n(?!\n|- |\d\. ) */g, ' ')
    .split('\n')
    .map((line) => wrap(line, /^(?:- |\d\. )?/.exec(line)![0].length))
    .join('\n')

/** Puts each parameter of a long signature on a line, or each member of a long union on the lines that it needs. */
function breakLines(text: string): string {
  if (text.length <= SIGNATURE_COLUMNS) return text
  const parameters: string[] = []
  let depth = 0
  let open: number | undefined
  let start = 0
  for (const { 0: token, index } of text.matchAll(/=>|[()<>[\]{},]/g)) {
    if ('(<[{'.includes(token) && depth++ === 0 && token === '(') open = start = index + 1
    if (')>]}'.includes(token)) depth--
    if (open === undefined || !(depth === 0 || (depth === 1 && token === ','))) continue
    parameters.push(`  ${text.slice(start, index).trim()},`)
    start = index + 1
    if (depth === 0) return [text.slice(0, open), ...parameters, text.slice(index)].join('\n')
  }
  return wrap(text, 2)
}

/** Throws, naming every export, member and link that has no description or no place. */
export const renderReference = (exports: readonly Export[], outline: Outline): Regions =>
  new Reference(exports, outline).render()

class Reference {
  readonly #outline: Outline
  readonly #entries: readonly Entry[]
  readonly #listed: ReadonlySet<string>
  readonly #placed = new Set<Entry>()
  /** The section that describes a field, by the field's ID, and for shared types also by its wording. */
  readonly #described = new Map<string, Entry>()
  readonly #problems: string[] = []

  constructor(exports: readonly Export[], outline: Outline) {
    this.#outline = outline
    this.#listed = new Set(Object.values(outline.regions).flat())
    this.#entries = exports.flatMap((owner) => {
      const { name, kind, entryPoint } = owner
      const isAmbiguous = exports.some((other) => other !== owner && other.name === name)
      const title = kind === 'function' ? `${name}()` : `${kind} ${name}${isAmbiguous ? ` in ${entryPoint}` : ''}`
      const object = outline.hubs.includes(name) ? 'client' : name.replace(/^./, (first) => first.toLowerCase())
      const methods = owner.methods.map((method) => {
        const access = method.name.startsWith('[') ? method.name : `.${method.name}`
        return { name: `${name}.${method.name}`, title: `${method.isStatic ? name : object}${access}()`, owner, method }
      })
      return [{ name, title, owner }, ...methods]
    })
  }

  render(): Regions {
    const regions = Object.entries(this.#outline.regions).map(([region, names]) => {
      const sections = names.flatMap((name) => {
        const entry = this.#find(name)
        if (entry === undefined) this.#problems.push(`the outline lists ${name}, which is not public`)
        return entry === undefined ? [] : this.#place(entry)
      })
      return [region, sections.join('\n\n')]
    })
    for (const entry of this.#entries)
      if (!this.#placed.has(entry)) this.#problems.push(`${entry.name} has no place in the outline`)
    for (const [anchor, entries] of Map.groupBy(this.#entries, anchorOf))
      if (entries.length > 1) this.#problems.push(`several sections have the anchor ${anchor}`)
    if (this.#problems.length > 0) throw new Error(`cannot generate the reference:\n${this.#problems.join('\n')}`)
    return Object.fromEntries(regions)
  }

  /** Of two exports with one name, prefers that of the entry point of `from`. */
  #find(name: string, from?: Entry): Entry | undefined {
    const named = this.#entries.filter((entry) => entry.name === name)
    return named.find(({ owner }) => owner.entryPoint === from?.owner.entryPoint) ?? named[0]
  }

  #typesIn(text: string, from: Entry): Entry[] {
    const found = (text.match(/\b[A-Z]\w+/g) ?? []).flatMap((name) => this.#find(name, from) ?? [])
    return [...new Set(found)].filter((entry) => entry !== from)
  }

  /** The section of `entry`, followed by those that it brings along. */
  #place(entry: Entry): string[] {
    if (this.#placed.has(entry)) return []
    this.#placed.add(entry)
    const { owner, method } = entry
    const used = method?.signature ?? [owner.definition, ...fieldsOf(owner).map(({ type }) => type)].join(' ')
    const linked = [...(method ?? owner).comment.text.matchAll(/\{@link (\w+)\}/g)].map(([, name]) => name)
    const types = this.#typesIn(`${used} ${linked.join(' ')}`, entry)
    const methods = method || this.#outline.hubs.includes(owner.name) ? [] : this.#methodsOf(owner)
    const section = this.#section(entry)
    const isOptions = ({ name }: Entry) => name.endsWith('Options')
    const followers = [...types.toSorted((a, b) => Number(isOptions(b)) - Number(isOptions(a))), ...methods].filter(
      ({ name }) => !this.#listed.has(name),
    )
    return [section, ...followers.flatMap((follower) => this.#place(follower))]
  }

  #methodsOf(owner: Export): Entry[] {
    return this.#entries.filter((entry) => entry.owner === owner && entry.method !== undefined)
  }

  #section(entry: Entry): string {
    const { name, title, owner, method } = entry
    const { comment } = method ?? owner
    if (comment.text === '') this.#problems.push(`${name} has no description`)
    const isType = owner.kind === 'interface' || owner.kind === 'type'
    const definition = method?.signature ?? owner.definition
    const declared = method || owner.kind === 'function' ? title.slice(0, -'()'.length) : `${owner.kind} ${name}`
    const list = (label: string, links: readonly string[]) =>
      links.length > 0 ? reflow(`${label}: ${links.join(', ')}.`) : ''
    const base = method || owner.base === undefined ? undefined : this.#find(owner.base)
    const parts = [
      `${isType && !this.#listed.has(name) ? '####' : '###'} ${code(title)}`,
      definition && `\`\`\`text syntax\n${breakLines(declared + definition)}\n\`\`\``,
      reflow(this.#linked(comment.text, entry)),
      reflow(
        this.#tags(comment, entry)
          .map((tag) => `- ${tag}`)
          .join('\n'),
      ),
      list(
        'Types',
        this.#typesIn(definition, entry).map((type) => link(type.name, type)),
      ),
      base ? `It extends ${link(base.name, base)}.` : '',
      ...(method ? [] : owner.shapes.flatMap((shape) => this.#shape(shape, entry))),
      method
        ? ''
        : list(
            'Methods',
            this.#methodsOf(owner).map((one) => link(one.method!.name, one)),
          ),
    ]
    return parts.filter((part) => part !== '').join('\n\n')
  }

  #tags({ parameters, returns, throws, defaultValue }: Comment, entry: Entry): string[] {
    const tags = [
      ...parameters.map(([name, text]) => `${code(name)}: ${text}`),
      ...(returns === undefined ? [] : [`Returns: ${returns}`]),
      ...throws.map((text) => `Throws: ${text}`),
      ...(defaultValue === undefined ? [] : [`Default: ${sentence(defaultValue)}`]),
    ]
    return tags.map((tag) => oneLine(this.#linked(tag, entry)))
  }

  /** A table of the fields that no earlier section describes, and links for the others. */
  #shape({ discriminant, fields }: Shape, entry: Entry): string[] {
    const bySection = Map.groupBy(
      fields,
      (field) => this.#described.get(field.id) ?? this.#described.get(wordingOf(field)),
    )
    const own = bySection.get(undefined) ?? []
    for (const field of own) {
      this.#described.set(field.id, entry)
      if (this.#outline.shared.includes(entry.name)) this.#described.set(wordingOf(field), entry)
    }
    const elsewhere = [...bySection].flatMap(([section, same]) => {
      const names = same.map(({ name }) => name).filter((name) => !name.includes('.'))
      return section === undefined ? [] : [`- ${names.map(code).join(', ')}: as in ${link(section.name, section)}.`]
    })
    const condition =
      discriminant && `If ${code(discriminant.name)} is ${discriminant.type.split(' | ').map(code).join(' or ')}:`
    return [
      condition ? `${condition} ${oneLine(discriminant.comment.text)}`.trim() : '',
      own.length > 0
        ? table(
            ['field', 'type', 'description'],
            own.map((field) => this.#row(field, entry)),
          )
        : '',
      reflow(elsewhere.join('\n')),
    ]
  }

  #row({ name, type, isOptional, comment }: Field, entry: Entry): string[] {
    if (comment.text === '') this.#problems.push(`${entry.name}.${name} has no description`)
    const types = this.#typesIn(type, entry)
    const links = types.map((one) => link(one.name, one))
    const description = [oneLine(this.#linked(comment.text, entry)), ...this.#tags(comment, entry)]
    return [
      code(name + (isOptional ? '?' : '')),
      types.length === 1 ? link(type, types[0]!) : code(type),
      [...description, ...(types.length > 1 ? [`Types: ${links.join(', ')}.`] : [])].join(' '),
    ]
  }

  /** Turns each `{@link}`, and each path of a page of the specification, into a link. */
  #linked(text: string, from: Entry): string {
    const withTypes = text.replaceAll(/\{@link ([\w.]+)\}/g, (all, name: string) => {
      const [typeName, fieldName] = name.split('.')
      const type = this.#find(typeName!, from)
      const hasField = type !== undefined && fieldsOf(type.owner).some((field) => field.name === fieldName)
      const target = this.#find(name, from) ?? (hasField ? type : undefined)
      if (target === undefined) this.#problems.push(`${from.name} links to ${name}, which is not public`)
      return target === undefined ? all : link(target.method ? target.title : name, target)
    })
    return withTypes.replaceAll(SPEC_PATH, '[specification](../../$&)')
  }
}
