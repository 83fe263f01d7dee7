/** Types and helpers for lint rules. A rule is a function from one file to its violations. */

export interface Finding {
  readonly line: number
  readonly says: string
}

/** `path` is relative to the repository, with forward slashes. */
export type Rule = (path: string, text: string) => Finding[]

export interface Sample {
  readonly path: string
  readonly text: string
}

/** A rule with samples that it must reject and accept, so that a broken rule fails its own test. */
export interface HouseRule {
  readonly claim: string
  readonly rule: Rule
  readonly planted: readonly Sample[]
  readonly innocent: readonly Sample[]
}

/** Returns a violation for each match of `pattern`, which must have the `g` flag. */
export function matches(text: string, pattern: RegExp, says: (match: RegExpExecArray) => string): Finding[] {
  return [...text.matchAll(pattern)].map((match) => ({
    line: text.slice(0, match.index).split('\n').length,
    says: says(match),
  }))
}

export const isSource = (path: string) => /\.(?:ts|mts|mjs)$/.test(path)
export const isTest = (path: string) => path.startsWith('test/')
