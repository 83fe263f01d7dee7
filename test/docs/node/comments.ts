/** Reads a declaration's TSDoc comment from the compiler's syntax tree. */
import { isJSDocParameterTag, type JSDocComment, type Node, SyntaxKind } from 'typescript/ast'

/** Its texts are Markdown, and keep each `{@link NAME}`. Examples are left out, because the manual has only tested ones. */
export interface Comment {
  readonly text: string
  readonly parameters: readonly (readonly [name: string, text: string])[]
  readonly returns: string | undefined
  readonly throws: readonly string[]
  readonly defaultValue: string | undefined
}

export const plainComment = (text: string): Comment => ({
  text,
  parameters: [],
  returns: undefined,
  throws: [],
  defaultValue: undefined,
})

const textOf = (parts: readonly JSDocComment[] = []): string =>
  parts
    .map((part) => (part.kind === SyntaxKind.JSDocText ? part.text : `{@link ${part.name?.getText()}}`))
    .join('')
    .trim()

export function commentOf(node: Node): Comment {
  // The first statement of a file also has the file's header.
  const { comment, tags = [] } = node.jsDoc?.at(-1) ?? {}
  const tagged = (name: string) => tags.filter((tag) => tag.tagName.text === name).map((tag) => textOf(tag.comment))
  return {
    text: textOf(comment),
    parameters: tags.flatMap((tag) =>
      isJSDocParameterTag(tag) ? [[tag.name.getText(), textOf(tag.comment).replace(/^- /, '')] as const] : [],
    ),
    returns: tagged('returns')[0],
    throws: tagged('throws'),
    defaultValue: tagged('defaultValue')[0],
  }
}

/** The client marks a member that is not for programs with a comment that starts with this word. */
export const isInternal = ({ text }: Comment): boolean => /^Internal\b/.test(text)
