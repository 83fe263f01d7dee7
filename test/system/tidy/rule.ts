/** Types and helpers for lint rules. A rule is a function from one file to its violations. */

export interface Violation {
  readonly line: number
  readonly message: string
}

/** `path` is relative to the repository, with forward slashes. */
export type Rule = (path: string, text: string) => Violation[]

export interface Sample {
  readonly path: string
  readonly text: string
}

/** A rule with samples that it must reject and accept, so that a broken rule fails its own test. */
export interface LintRule {
  readonly title: string
  readonly rule: Rule
  readonly invalid: readonly Sample[]
  readonly valid: readonly Sample[]
}

/** Returns a violation for each match of `pattern`, which must have the `g` flag. */
export function matches(text: string, pattern: RegExp, message: (match: RegExpExecArray) => string): Violation[] {
  return [...text.matchAll(pattern)].map((match) => ({
    line: text.slice(0, match.index).split('\n').length,
    message: message(match),
  }))
}

export const isSource = (path: string) => /\.(?:tsx?|mts|mjs)$/.test(path)
export const isTest = (path: string) => path.startsWith('test/')
