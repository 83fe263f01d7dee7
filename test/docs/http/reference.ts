/**
 * The generated regions of docs/reference/http.md: one for each tag of the OpenAPI document, and those for what several
 * routes share.
 */
import { type Regions, table, wrap } from '../markdown.js'
import type { Document, Operation, Parameter, Response, Schema } from './document.js'
import { code, type Field, fieldOf, fieldsOf, link, markdownOf, nameOf, referencesOf } from './fields.js'
import { type Direction, HEADS, rowOf, Tables } from './tables.js'

interface Route extends Operation {
  /** The method and the path, which are the route's heading. */
  readonly title: string
}

/** A parameter that this many routes have is described once, for all of them. */
const SHARED_ROUTES_MIN = 3
/** A header or an error code that more than this share of the routes have is not repeated for each. */
const GENERAL_SHARE = { header: 0.9, error: 0.4 }

const schemaOf = ({ content = {} }: Pick<Response, 'content'> = {}): Schema | undefined =>
  Object.values(content)[0]?.schema
const successesOf = ({ responses }: Route) => Object.entries(responses).filter(([status]) => Number(status) < 400)
const errorsOf = ({ responses }: Route) => Object.values(responses).flatMap((one) => one['x-error-codes'] ?? [])
const keyOf = (one: Parameter): string => JSON.stringify([one.in, one.name, one.description])
const sentence = (label: string, items: readonly string[]): string[] =>
  items.length === 0 ? [] : [wrap(`${label} ${items.join(', ')}.`, 0)]

function labelOf({ name, in: place }: Parameter): string {
  if (place === 'header') return name.replaceAll(/\b\w/g, (letter) => letter.toUpperCase())
  return place === 'path' ? `{${name}}` : name
}

/** Throws if a route, a parameter or a field of a request has no description. */
export function httpRegions(document: Document): Regions {
  return new Reference(document).regions()
}

class Reference {
  readonly #document: Document
  readonly #routes: readonly Route[]
  readonly #tables = new Tables()
  /** Schemas that are a part of another. They are in the section of objects, and any other is at its first route. */
  readonly #objects: readonly string[]
  /** The heading of the first route that has each schema. */
  readonly #firstRoutes = new Map<string, string>()
  readonly #parameters: ReadonlyMap<string, readonly Parameter[]>
  readonly #generalErrors: readonly string[]

  constructor(document: Document) {
    this.#document = document
    this.#routes = Object.entries(document.paths).flatMap(([path, operations]) =>
      Object.entries(operations).map(([method, one]) => ({ ...one, title: code(`${method.toUpperCase()} ${path}`) })),
    )
    const { schemas } = document.components
    const objects = new Set(Object.values(schemas).flatMap(referencesOf))
    // A schema comes before any larger one, which may contain a copy of it and then refers to it.
    const sizeOf = (name: string) => JSON.stringify(schemas[name]).length
    this.#objects = [...objects].sort((a, b) => sizeOf(a) - sizeOf(b))
    const parameters = this.#routes.flatMap((route) => route.parameters)
    this.#parameters = Map.groupBy(parameters, keyOf)
    this.#generalErrors = [...Map.groupBy(this.#routes.flatMap(errorsOf), (error) => error)]
      .filter(([, uses]) => uses.length > this.#routes.length * GENERAL_SHARE.error)
      .map(([error]) => error)
  }

  regions(): Regions {
    const missing = this.#routes.flatMap((route) => this.#undescribed(route))
    if (missing.length > 0) throw new Error(`add a description to the schema of:\n${missing.join('\n')}`)
    // Requests are written first, because they have the defaults and bounds. Responses then refer to them.
    const requests = new Map(this.#routes.map((route) => [route, this.#request(route)]))
    const objects = this.#objects.map((name) => [name, this.#object(name)] as const)
    const tags = this.#document.tags.map(({ name }) => {
      const routes = this.#routes.filter((route) => route.tags.includes(name))
      const index = routes.map(({ title, summary = '' }) => [link(title), markdownOf(summary)])
      const sections = routes.flatMap((route) => [...requests.get(route)!, ...this.#responses(route)])
      return [name, [table(['route', 'what it does'], index), ...sections].join('\n\n')]
    })
    return {
      ...Object.fromEntries(tags),
      ...this.#sharedRegions(),
      objects: objects
        .sort(([a], [b]) => a.localeCompare(b, 'en'))
        .flatMap(([, blocks]) => blocks)
        .join('\n\n'),
    }
  }

  #fieldOf(one: Parameter): Field {
    const schema = { ...one.schema, ...(one.description !== undefined && { description: one.description }) }
    return fieldOf(labelOf(one), schema, one.required, this.#document.components.schemas)
  }

  #fieldsOf(name: string): Field[] {
    const { schemas } = this.#document.components
    return fieldsOf(schemas[name]!, schemas)
  }

  /** The schema and all those that it contains. */
  #partsOf(schema: Schema = {}): string[] {
    return referencesOf(schema).flatMap((name) => [name, ...this.#partsOf(this.#document.components.schemas[name])])
  }

  #undescribed(route: Route): string[] {
    const pathsOf = ({ name, meaning, children }: Field): string[] => [
      ...(meaning === '' ? [name] : []),
      ...children.flatMap(pathsOf).map((path) => `${name}.${path}`),
    ]
    const body = this.#partsOf(schemaOf(route.requestBody)).flatMap((name) => this.#fieldsOf(name))
    const fields = [...route.parameters.map((one) => this.#fieldOf(one)), ...body]
    return [...(route.summary ? [] : ['summary']), ...fields.flatMap(pathsOf)].map((path) => `${route.title}: ${path}`)
  }

  #usesOf(one: Parameter): number {
    return this.#parameters.get(keyOf(one))!.length
  }

  /** If parameters of one name differ in meaning, only the most common is shared. */
  #isShared(one: Parameter): boolean {
    const namesakes = [...this.#parameters.values()].filter(([other]) => labelOf(other!) === labelOf(one))
    const [commonest] = namesakes.sort((a, b) => b.length - a.length)
    const least = one.in === 'header' ? 2 : SHARED_ROUTES_MIN
    return keyOf(commonest![0]!) === keyOf(one) && this.#usesOf(one) >= least
  }

  #isGeneral(one: Parameter): boolean {
    return one.in === 'header' && this.#usesOf(one) > this.#routes.length * GENERAL_SHARE.header
  }

  #sharedRegions(): Regions {
    const shared = [...this.#parameters.values()].map(([one]) => one!).filter((one) => this.#isShared(one))
    const { header = [], path = [], query = [] } = Object.groupBy(shared, (one) => one.in)
    const headers = header.map((one) => [
      code(labelOf(one)),
      this.#isGeneral(one) ? 'all' : 'where listed',
      markdownOf(one.description!),
    ])
    const responseHeaders = Object.entries(this.#document.components.headers)
    return {
      'request-headers': table(['header', 'routes', 'meaning'], headers),
      'response-headers': table(
        ['header', 'meaning'],
        responseHeaders.map(([name, { description }]) => [code(name), markdownOf(description)]),
      ),
      parameters: table(
        HEADS.request,
        [...path, ...query].map((one) => rowOf(labelOf(one), this.#fieldOf(one), 'request')),
      ),
      'general-errors': wrap(`${this.#generalErrors.toSorted().map(code).join(', ')}.`, 0),
    }
  }

  #object(name: string): string[] {
    const { description } = this.#document.components.schemas[name]!
    const lead = description === undefined ? '' : `${markdownOf(description)}.`
    const isSent = this.#routes.some((route) => this.#partsOf(schemaOf(route.requestBody)).includes(name))
    return [
      `### ${name}`,
      ...this.#tables.write(lead, link(name), this.#fieldsOf(name), isSent ? 'request' : 'response'),
    ]
  }

  #request(route: Route): string[] {
    const { title, summary, description, parameters, requestBody } = route
    const text = markdownOf(`${summary}.\n\n${description ?? ''}`.trim())
    const shared = parameters.filter((one) => this.#isShared(one) && !this.#isGeneral(one))
    const namesIn = (place: Parameter['in']) =>
      shared
        .filter((one) => one.in === place)
        .map(labelOf)
        .map(code)
    const own = parameters.filter((one) => !this.#isShared(one)).map((one) => this.#fieldOf(one))
    const label = requestBody?.required ? '**Body:**' : '**Optional body:**'
    const body = schemaOf(requestBody)
    return [
      `### ${title}`,
      text.replaceAll(/^.+$/gm, (line) => wrap(line, line.startsWith('- ') ? 2 : 0)),
      ...sentence('**[Headers](#request-headers):**', namesIn('header')),
      ...sentence('**[Shared parameters](#shared-parameters):**', namesIn('query')),
      ...(own.length === 0
        ? []
        : this.#tables.write('**Parameters:**', `the request to ${link(title)}`, own, 'request')),
      ...(body === undefined ? [] : this.#message(route, label, body, 'request')),
    ]
  }

  #responses(route: Route): string[] {
    const successes = successesOf(route).flatMap(([status, response]) => {
      const label = `**Response ${status}:**`
      const schema = schemaOf(response)
      if (schema !== undefined) return this.#message(route, label, schema, 'response')
      return [wrap(`${label} ${markdownOf(response.description)}.`, 0)]
    })
    const headers = Object.keys(route.responses[200]?.headers ?? {}).filter((name) => name !== 'X-Request-Id')
    const errors = errorsOf(route).filter((error) => !this.#generalErrors.includes(error))
    return [
      ...successes,
      ...sentence('**[Response headers](#response-headers):**', headers.map(code)),
      ...sentence('**Errors:**', errors.map(code)),
    ]
  }

  /** A body: its table, or a link to where it is. */
  #message({ title }: Route, label: string, schema: Schema, direction: Direction): string[] {
    const name = nameOf(schema)
    if (name === undefined) return [wrap(`${label} ${markdownOf(schema.description ?? '')}.`, 0)]
    if (this.#objects.includes(name)) return [`${label} ${link(name)}.`]
    const fields = this.#fieldsOf(name)
    if (fields.length === 0) return [`${label} \`{}\`.`]
    const first = this.#firstRoutes.getOrInsert(name, title)
    if (first !== title) return [`${label} The same as for ${link(first)}.`]
    const place = `the ${direction === 'request' ? 'body' : 'response'} of ${link(title)}`
    return this.#tables.write(label, place, fields, direction)
  }
}
