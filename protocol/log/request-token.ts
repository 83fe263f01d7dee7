/** The log encoding of a command's optional request token: the trailing fields `scope, key, lowest, knownMs`. */
import { clusterMs } from '../brands.js'
import type { RequestToken } from '../commands.js'
import { checkCount, checkNatural, checkText } from '../validate/checks.js'

export function encodeRequestToken(r: RequestToken | null): readonly unknown[] {
  return r === null ? [] : [r.scope, r.key, r.lowest, r.knownMs]
}

/** Decodes the request token at index `at`, or returns null if the command ends there. `what` names it in errors. */
export function decodeRequestToken(f: readonly unknown[], at: number, what: string): RequestToken | null {
  if (f.length === at) return null
  checkCount(f, at + 4, what)
  return {
    scope: checkText(f[at], 'scope'),
    key: checkRequestKey(f[at + 1]),
    lowest: checkNatural(f[at + 2], 'lowest'),
    knownMs: clusterMs(checkNatural(f[at + 3], 'knownMs')),
  }
}

export function checkRequestKey(value: unknown): number | string {
  return typeof value === 'string' ? value : checkNatural(value, 'key')
}
