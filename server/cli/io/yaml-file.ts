/**
 * Reads a YAML or JSON file into a tree whose nodes have positions, and collects the problems found in it.
 *
 * Every scalar stays text, and the caller interprets it by its field. So `007`, `on` and `1e3` are never turned into
 * numbers or booleans, whichever YAML version the author had in mind. Aliases and merge keys are resolved.
 *
 * Import this module lazily: it loads the `yaml` package.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import {
  Composer,
  type CST,
  isAlias,
  isMap,
  isSeq,
  Lexer,
  LineCounter,
  type ParsedNode,
  Parser,
  type YAMLMap,
} from 'yaml'
import { didYouMean, nearest } from '../framework/suggest.js'
import { decodeText } from './text-file.js'

export const YAML_BYTES_MAX = 16 * 1024 * 1024
/** Nodes in a file once its aliases are expanded. */
const NODES_MAX = 2_000_000
const DEPTH_MAX = 32

/** Lines and columns count from 1. A problem with the whole file has neither. */
export interface Position {
  readonly file: string
  readonly line?: number
  readonly column?: number
}

export interface YamlEntry {
  /** The position of the key. */
  readonly at: Position
  readonly value: YamlNode
}

/** `null` is `~` or `null` without quotes, or a `blank` where a value should be. */
export type YamlNode = { readonly at: Position } & (
  | { readonly kind: 'null'; readonly blank: boolean }
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'list'; readonly items: readonly YamlNode[] }
  | { readonly kind: 'map'; readonly entries: ReadonlyMap<string, YamlEntry> }
)

export const positionText = ({ file, line, column }: Position): string =>
  line === undefined ? file : `${file}:${line}:${column}`

/** The problems of one or more files. Its accessors report a node of the wrong kind, so that reading can continue. */
export class Problems {
  readonly #found = new Map<string, Position>()

  get count(): number {
    return this.#found.size
  }

  add(at: Position, message: string): void {
    this.#found.set(`${positionText(at)}: ${message}`, at)
  }

  /** One `FILE:LINE:COLUMN: message` per problem, in the order of their positions. */
  lines(): string[] {
    return [...this.#found]
      .sort(
        ([, a], [, b]) =>
          a.file.localeCompare(b.file) || (a.line ?? 0) - (b.line ?? 0) || (a.column ?? 0) - (b.column ?? 0),
      )
      .map(([line]) => line)
  }

  /** The text of a scalar. `what` names the node in the message. */
  text(node: YamlNode, what: string): string | undefined {
    return node.kind === 'text' ? node.text : this.#expected(node, what, 'a single value')
  }

  /** The items of a list. */
  list(node: YamlNode, what: string): readonly YamlNode[] | undefined {
    return node.kind === 'list' ? node.items : this.#expected(node, what, 'a list')
  }

  /** The entries of a map. With `known`, any other key is reported with a suggestion, and left out. */
  map(node: YamlNode, what: string, known?: readonly string[]): ReadonlyMap<string, YamlEntry> | undefined {
    if (node.kind !== 'map') return this.#expected(node, what, 'a map of "key: value" pairs')
    if (known === undefined) return node.entries
    const entries = new Map(node.entries)
    for (const [key, { at }] of node.entries) {
      if (known.includes(key)) continue
      entries.delete(key)
      const hint = didYouMean(nearest(key.slice(0, 64), known)) || `; expected one of ${known.join(', ')}`
      this.add(at, `${what}: unknown field ${JSON.stringify(key)}${hint}`)
    }
    return entries
  }

  #expected(node: YamlNode, what: string, expected: string): undefined {
    const got = node.kind === 'text' ? JSON.stringify(node.text) : node.kind === 'null' ? 'no value' : `a ${node.kind}`
    this.add(node.at, `${what}: expected ${expected}, got ${got}`)
    return undefined
  }
}

/** Returns the file's documents, without the empty ones. They are incomplete if a problem was added. */
export function readYamlFile(path: string, problems: Problems): readonly YamlNode[] {
  let bytes: Uint8Array
  try {
    bytes = readBounded(path, YAML_BYTES_MAX + 1)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const causes: Record<string, string> = { EISDIR: 'is a directory, not a file', ENOENT: 'no such file' }
    problems.add({ file: path }, causes[code ?? ''] ?? message)
    return []
  }
  return parseYaml(bytes, path, problems)
}

/** Stops once it has `bytesMax`, since the size of a pipe or device is not known in advance. */
function readBounded(path: string, bytesMax: number): Uint8Array {
  const chunks: Buffer[] = []
  const descriptor = openSync(path, 'r')
  try {
    for (let length = 0; length < bytesMax && chunks.at(-1)?.length !== 0; length += chunks.at(-1)!.length) {
      const chunk = Buffer.allocUnsafe(65_536)
      chunks.push(chunk.subarray(0, readSync(descriptor, chunk)))
    }
    return Buffer.concat(chunks)
  } finally {
    closeSync(descriptor)
  }
}

/** Like `readYamlFile`, for bytes that came from `file`. */
export function parseYaml(bytes: Uint8Array, file: string, problems: Problems): readonly YamlNode[] {
  let text: string
  try {
    if (bytes.length > YAML_BYTES_MAX) throw new Error(`is larger than ${YAML_BYTES_MAX / 2 ** 20} MiB: split it`)
    // Concatenated files have a byte-order mark at the start of each.
    text = decodeText(bytes).replaceAll(/\r\n?/g, '\n').replaceAll('\n\uFEFF', '\n')
  } catch (error) {
    problems.add({ file }, (error as Error).message)
    return []
  }
  const lineCounter = new LineCounter()
  lineCounter.addNewLine(0)
  const locate = (offset: number): Position => {
    const { line, col } = lineCounter.linePos(offset)
    return { file, line, column: col }
  }
  const parser = new Parser(lineCounter.addNewLine)
  const tokens: CST.Token[] = []
  for (const lexeme of new Lexer().lex(text)) {
    tokens.push(...parser.next(lexeme))
    // The composer is recursive, and V8 may abort instead of throwing when the stack overflows.
    if (parser.stack.length <= DEPTH_MAX) continue
    problems.add(locate(parser.offset), `the file has more than ${DEPTH_MAX} levels of nesting`)
    return []
  }
  // The library's own check for duplicate keys is quadratic, and names only one of the two lines.
  const composer = new Composer({ schema: 'failsafe', uniqueKeys: false })
  const documents = [...composer.compose([...tokens, ...parser.end()], true, text.length)]
  // A mistake of these kinds is the cause of whatever syntax errors follow it.
  const mistakes = findMistakes(text)
  const errors = documents.flatMap((document) => document.errors)
  const syntax = mistakes.length > 0 ? mistakes : errors.map(({ pos, message }) => [pos[0], message] as const)
  for (const [offset, message] of syntax) problems.add(locate(offset), message)
  if (syntax.length > 0) return []
  const builder = new TreeBuilder(locate, problems)
  const roots = documents.map(({ contents }) => builder.build(contents, { file }))
  return builder.aborted ? [] : roots.filter(({ kind }) => kind !== 'null')
}

/** Skips quoted text and comments. Each capture group is one of `MISTAKES`. */
const MISTAKE =
  /(?<![^\s,:[{])(?:"(?:[^"\\\n]|\\.)*"|'[^'\n]*')|(?<!\S)#.*|(?<![^\s,[\]{}"])(\/[/*]).*|(?<![^\s,:[{])([“”„‘’]).*|([\u00a0\u200b\u202f\u3000]).*|^(```)/gm
const MISTAKES = [
  'comments start with #, also in JSON; if this is a value, put it in quotes',
  'typographic quotes are not quotes in YAML or JSON: replace them with " or \'',
  'this is a no-break or invisible space: replace it with a plain space, or put the value in quotes',
  'this is a Markdown code fence: remove the line',
]

/** Finds text that YAML would accept as part of a value, although its author meant it as syntax. */
function findMistakes(text: string): (readonly [offset: number, message: string])[] {
  return [...text.matchAll(MISTAKE)].flatMap((match) => {
    const message = MISTAKES.find((_, at) => match[at + 1] !== undefined)
    return message === undefined ? [] : [[match.index, message] as const]
  })
}

const NULL = /^(|~|null|Null|NULL)$/
const STANDARD_TAG = /^tag:yaml\.org,2002:(str|int|bool|map|seq|merge)$/

/** Converts the library's nodes. An alias shares its anchor's node, but counts toward `NODES_MAX` in full. */
class TreeBuilder {
  readonly #locate: (offset: number) => Position
  readonly #problems: Problems
  /** An anchor is added once its node is complete, so an alias cannot form a cycle. */
  readonly #anchors = new Map<string, { readonly node: YamlNode; readonly size: number }>()
  #size = 0
  aborted = false

  constructor(locate: (offset: number) => Position, problems: Problems) {
    this.#locate = locate
    this.#problems = problems
  }

  build(source: ParsedNode | null, parent: Position): YamlNode {
    if (source === null || this.aborted) return { kind: 'null', at: parent, blank: true }
    const at = this.#locate(source.range[0])
    const before = this.#size++
    const node = this.#convert(source, at)
    if (this.#size > NODES_MAX)
      this.#abort(at, `the file has more than ${NODES_MAX} values once its aliases are expanded`)
    if (source.anchor !== undefined) this.#anchors.set(source.anchor, { node, size: this.#size - before })
    return node
  }

  #abort(at: Position, message: string): void {
    if (!this.aborted) this.#problems.add(at, message)
    this.aborted = true
  }

  #convert(source: ParsedNode, at: Position): YamlNode {
    if (isAlias(source)) {
      const anchor = this.#anchors.get(source.source)
      if (anchor === undefined)
        this.#abort(at, `no anchor &${source.source} is defined above; quote a value that starts with *`)
      this.#size += anchor?.size ?? 0
      return anchor?.node ?? { kind: 'null', at, blank: false }
    }
    if (source.tag !== undefined && !STANDARD_TAG.test(source.tag))
      this.#problems.add(at, `the tag ${source.tag} is not supported; quote a value that starts with !`)
    if (isMap(source)) return { kind: 'map', at, entries: this.#entries(source as YAMLMap.Parsed, at) }
    if (isSeq(source))
      return { kind: 'list', at, items: source.items.map((item) => this.build(item as ParsedNode, at)) }
    const isNull = source.type === 'PLAIN' && source.tag === undefined && NULL.test(source.source)
    return isNull ? { kind: 'null', at, blank: source.source === '' } : { kind: 'text', at, text: source.source }
  }

  #entries(source: YAMLMap.Parsed, parent: Position): Map<string, YamlEntry> {
    const entries = new Map<string, YamlEntry>()
    const merged: YamlNode[] = []
    for (const pair of source.items) {
      const keyNode = this.build(pair.key, parent)
      const { at } = keyNode
      const value = this.build(pair.value, at)
      const plain = 'type' in pair.key && pair.key.type === 'PLAIN' ? pair.key.source : undefined
      const key = plain ?? this.#problems.text(keyNode, 'a key (is this an unrendered {{ template }}?)')
      const first = key === undefined ? undefined : entries.get(key)
      if (plain === '<<') merged.push(value)
      else if (first !== undefined)
        this.#problems.add(at, `${JSON.stringify(key)} is defined twice; first at ${positionText(first.at)}`)
      else if (key !== undefined) entries.set(key, { at, value })
    }
    for (const other of merged.flatMap((node) => (node.kind === 'list' ? node.items : [node])))
      for (const [key, entry] of this.#problems.map(other, '<<') ?? []) if (!entries.has(key)) entries.set(key, entry)
    return entries
  }
}
