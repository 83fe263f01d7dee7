/** Reads the public API of a package from its declaration files, which are also what editors show. */
import { dirname } from 'node:path'
import {
  isGetAccessorDeclaration,
  isMethodDeclaration,
  isMethodSignatureDeclaration,
  isTypeAliasDeclaration,
  isTypeReferenceNode,
  type Node,
  type PropertySignatureDeclaration,
  SyntaxKind,
  type TypeAliasDeclaration,
} from 'typescript/ast'
import {
  API,
  type Checker,
  type InterfaceType,
  ModuleKind,
  SignatureKind,
  SymbolFlags,
  type Type,
  TypeFormatFlags,
  type TypeReference,
  type Symbol as TypeScriptSymbol,
} from 'typescript/sync'
import { type Comment, commentOf, isInternal, plainComment } from './comments.js'
import { describeReplyField, REPLY_SCHEMAS, withoutFieldItems } from './replies.js'

export interface Field {
  /** A field of a nested object has a path, such as `keys[].key`. */
  readonly name: string
  /** The same in every type that inherits the field. */
  readonly id: string
  readonly type: string
  readonly isOptional: boolean
  readonly comment: Comment
}

/** The fields of an object, or of one member of a union of objects. */
export interface Shape {
  /** For a union, the field that tells its members apart. */
  readonly discriminant?: Field
  readonly fields: readonly Field[]
}

export interface Method {
  readonly name: string
  readonly isStatic: boolean
  /** What follows the name. */
  readonly signature: string
  readonly comment: Comment
}

export interface Export {
  readonly name: string
  readonly kind: 'class' | 'interface' | 'type' | 'function' | 'const'
  /** The first entry point that exports it. */
  readonly entryPoint: string
  readonly comment: Comment
  /** What follows the name: a signature, or the type of a constant or of an alias without fields. Otherwise ''. */
  readonly definition: string
  readonly base: string | undefined
  readonly shapes: readonly Shape[]
  /** Those that a class declares itself, without its constructor. The methods of an interface are fields. */
  readonly methods: readonly Method[]
}

/** `entryPoints` has the declaration file of each. */
export function readExports(entryPoints: Readonly<Record<string, string>>): Export[] {
  const files = Object.values(entryPoints)
  const api = new API({ cwd: dirname(files[0]!) })
  try {
    const { checker } = api
      .createProgram(files, { module: ModuleKind.NodeNext, strict: true, types: ['node'] })
      .getProject()
    const exported = new Map<TypeScriptSymbol, string>()
    for (const [entryPoint, file] of Object.entries(entryPoints))
      for (const symbol of checker.getExportsOfModule(checker.getSymbolOfSourceFile(file)!))
        exported.getOrInsert(resolved(checker, symbol), entryPoint)
    return new Reader(checker, exported).read()
  } finally {
    api.close()
  }
}

/** An alias that is not exported is replaced by its definition, if that is at most this long. */
const INLINED_LENGTH_MAX = 600
const IN_FULL =
  TypeFormatFlags.NoTruncation | TypeFormatFlags.InTypeAlias | TypeFormatFlags.UseSingleQuotesForStringLiteralType

const has = (symbol: TypeScriptSymbol, flags: SymbolFlags): boolean => (symbol.flags & flags) !== 0
const resolved = (checker: Checker, symbol: TypeScriptSymbol): TypeScriptSymbol =>
  has(symbol, SymbolFlags.Alias) ? checker.getAliasedSymbol(symbol) : symbol
const nodeOf = (symbol: TypeScriptSymbol): Node => symbol.declarations[0]!.resolve()!
const idOf = ({ declarations: [first] }: TypeScriptSymbol): string => `${first!.path}:${first!.index}`
/** Declared by this repository, and not by TypeScript or Node.js. */
const isOurs = ({ declarations: [first] }: TypeScriptSymbol): boolean =>
  first !== undefined && !/\/lib\.[^/]+\.d\.ts$|\/@types\//.test(first.path)
const nameOf = (member: TypeScriptSymbol): string => (nodeOf(member) as PropertySignatureDeclaration).name.getText()

class Reader {
  readonly #checker: Checker
  readonly #exported: ReadonlyMap<TypeScriptSymbol, string>
  readonly #replies: readonly TypeScriptSymbol[]
  /** The descriptions of the fields of replies, by ID. */
  readonly #replyFields = new Map<string, Comment>()

  constructor(checker: Checker, exported: ReadonlyMap<TypeScriptSymbol, string>) {
    this.#checker = checker
    this.#exported = exported
    this.#replies = [...exported.keys()].filter(({ name }) => name in REPLY_SCHEMAS)
  }

  read(): Export[] {
    for (const reply of this.#replies) {
      const { text } = commentOf(nodeOf(reply))
      for (const { id, name } of this.#fields(this.#checker.getDeclaredTypeOfSymbol(reply)))
        this.#replyFields.set(id, plainComment(describeReplyField(REPLY_SCHEMAS[reply.name]!, text, name)))
    }
    return [...this.#exported].map(([symbol, entryPoint]) => ({
      name: symbol.name,
      entryPoint,
      definition: '',
      base: undefined,
      shapes: [],
      methods: [],
      ...(has(symbol, SymbolFlags.Type) ? this.#type(symbol) : this.#value(symbol)),
    }))
  }

  #value(symbol: TypeScriptSymbol) {
    const node = nodeOf(symbol)
    // The comment of a constant belongs to its statement.
    const comment = commentOf(node.kind === SyntaxKind.VariableDeclaration ? node.parent.parent : node)
    const type = this.#checker.getTypeOfSymbol(symbol)
    const [call] = this.#checker.getSignaturesOfType(type, SignatureKind.Call)
    if (call === undefined)
      return { kind: 'const', comment, definition: `: ${this.#checker.typeToString(type)}` } as const
    const declared = call.declaration!.resolve()!
    const definition =
      declared === node ? this.#afterName(node) : this.#checker.signatureToString(call).replaceAll(' | undefined', '')
    return { kind: 'function', comment, definition } as const
  }

  #type(symbol: TypeScriptSymbol) {
    const node = nodeOf(symbol)
    const type = this.#checker.getDeclaredTypeOfSymbol(symbol)
    const comment = commentOf(node)
    if (isTypeAliasDeclaration(node)) {
      const shapes = this.#shapes(type)
      const parameters = node.typeParameters ? `<${node.typeParameters.map((one) => one.getText()).join(', ')}>` : ''
      return {
        kind: 'type',
        comment: this.#replies.includes(symbol) ? plainComment(withoutFieldItems(comment.text)) : comment,
        definition: shapes.length > 0 ? '' : `${parameters} = ${this.#aliased(symbol)}`,
        shapes,
      } as const
    }
    if (!has(symbol, SymbolFlags.Class)) {
      const calls = this.#checker.getSignaturesOfType(type, SignatureKind.Call).map(({ declaration }): Field => {
        const call = declaration!.resolve()!
        return {
          name: '()',
          id: `${symbol.name}()`,
          type: this.#print(call),
          isOptional: false,
          comment: commentOf(call),
        }
      })
      return { kind: 'interface', comment, shapes: [{ fields: [...calls, ...this.#fields(type)] }] } as const
    }
    const [base] = this.#checker.getBaseTypes(type as InterfaceType)
    const isOwn = (member: TypeScriptSymbol) => nodeOf(member).parent === node
    const isField = (member: TypeScriptSymbol) => {
      const isRedeclared = base?.getProperty(member.name) !== undefined && commentOf(nodeOf(member)).text === ''
      return isOwn(member) && !isRedeclared && !has(member, SymbolFlags.Method)
    }
    const methods = (owner: Type, isStatic: boolean): Method[] =>
      this.#members(owner)
        .filter((member) => isOwn(member) && has(member, SymbolFlags.Method))
        .map((member) => {
          const method = nodeOf(member)
          return { name: nameOf(member), isStatic, signature: this.#afterName(method), comment: commentOf(method) }
        })
    return {
      kind: 'class',
      comment,
      base: base?.getSymbol()?.name,
      shapes: [{ fields: this.#fields(type, isField) }],
      methods: [...methods(type, false), ...methods(this.#checker.getTypeOfSymbol(symbol), true)],
    } as const
  }

  /** Empty unless the type is an object with fields, or a union of such objects. */
  #shapes(type: Type): Shape[] {
    const variants = type.isUnionType() ? type.getTypes() : [type]
    if (!variants.every((variant) => this.#members(variant).length > 0)) return []
    if (variants.length === 1) return [{ fields: this.#fields(type) }]
    return variants
      .toSorted((a, b) => nodeOf(a.getSymbol()!).pos - nodeOf(b.getSymbol()!).pos)
      .map((variant) => {
        const [discriminant, ...fields] = this.#fields(variant)
        return { discriminant: discriminant!, fields: fields.filter((field) => field.type !== 'undefined') }
      })
  }

  #members(type: Type): TypeScriptSymbol[] {
    return this.#checker
      .getPropertiesOfType(type)
      .filter((member) => isOurs(member) && !nameOf(member).startsWith('#') && !isInternal(commentOf(nodeOf(member))))
  }

  #fields(type: Type, include = (_member: TypeScriptSymbol) => true, prefix = ''): Field[] {
    return this.#members(type)
      .filter(include)
      .flatMap((member) => {
        const id = idOf(member)
        const name = prefix + nameOf(member)
        const comment = this.#replyFields.get(id) ?? commentOf(nodeOf(member))
        const field = { name, id, comment, isOptional: has(member, SymbolFlags.Optional) }
        const printed = this.#memberType(member)
        const value = this.#checker.getNonNullableType(this.#checker.getTypeOfSymbol(member))
        const isList = this.#checker.isArrayType(value)
        const item = isList ? this.#checker.getTypeArguments(value as TypeReference)[0]! : value
        if (!printed.includes('{') || !this.#isAnonymousObject(item)) return [{ ...field, type: printed }]
        const list = isList ? '[]' : ''
        const suffix = list + (printed.endsWith('| null') ? ' | null' : '')
        const reply = this.#replyLike(item)
        if (reply !== undefined) return [{ ...field, type: reply.name + suffix }]
        return [{ ...field, type: `object${suffix}` }, ...this.#fields(item, undefined, `${name}${list}.`)]
      })
  }

  #isAnonymousObject(type: Type): boolean {
    const members = this.#members(type)
    return members.length > 0 && members.every((member) => nodeOf(member).parent.kind === SyntaxKind.TypeLiteral)
  }

  /** Declaration files spell out a reply that is nested in another. */
  #replyLike(type: Type): TypeScriptSymbol | undefined {
    return this.#replies.find((reply) => {
      const declared = this.#checker.getDeclaredTypeOfSymbol(reply)
      return this.#checker.isTypeAssignableTo(type, declared) && this.#checker.isTypeAssignableTo(declared, type)
    })
  }

  #memberType(member: TypeScriptSymbol): string {
    const node = nodeOf(member)
    if (isMethodDeclaration(node) || isMethodSignatureDeclaration(node)) return this.#afterName(node)
    const declared = isGetAccessorDeclaration(node) ? node.type : (node as PropertySignatureDeclaration).type
    const text = declared ? this.#print(declared) : this.#checker.typeToString(this.#checker.getTypeOfSymbol(member))
    return has(member, SymbolFlags.Optional) ? text.replace(/ \| undefined$/, '').replace(/^\((\(.*)\)$/, '$1') : text
  }

  #afterName(node: Node): string {
    const { name } = node as PropertySignatureDeclaration
    return this.#print(node, name.end).replace(/^\?/, '')
  }

  /** The definition of an alias. One that is computed, such as `keyof typeof ERRORS`, is evaluated. */
  #aliased(alias: TypeScriptSymbol): string {
    const type = this.#checker.getDeclaredTypeOfSymbol(alias)
    const branded = type.isIntersectionType() && type.getTypes().find((part) => part.isIntrinsicType())
    if (branded) return this.#checker.typeToString(branded)
    const written = this.#print((nodeOf(alias) as TypeAliasDeclaration).type)
    return /\btypeof\b|^keyof\b/.test(written) ? this.#checker.typeToString(type, undefined, IN_FULL) : written
  }

  /** The text of a node on one line, without the aliases that a reader cannot look up. */
  #print(root: Node, from = root.getStart()): string {
    const source = root.getSourceFile().text
    let text = ''
    let at = from
    const visit = (node: Node): void => {
      const inlined = this.#inlined(node)
      if (inlined === undefined) return void node.forEachChild(visit)
      text += source.slice(at, node.getStart()) + inlined
      at = node.end
    }
    visit(root)
    return (text + source.slice(at, root.end))
      .replaceAll(/\s+/g, ' ')
      .replaceAll(/readonly |;(?= \}|$)/g, '')
      .replaceAll('"', "'")
  }

  #inlined(node: Node): string | undefined {
    if (!isTypeReferenceNode(node) || node.typeArguments !== undefined) return undefined
    const symbol = resolved(this.#checker, this.#checker.getSymbolAtLocation(node.typeName)!)
    if (this.#exported.has(symbol) || !has(symbol, SymbolFlags.TypeAlias) || !isOurs(symbol)) return undefined
    const text = this.#aliased(symbol)
    if (text.length > INLINED_LENGTH_MAX) return undefined
    return node.parent.kind === SyntaxKind.ArrayType && text.includes(' ') ? `(${text})` : text
  }
}
