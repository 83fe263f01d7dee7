/**
 * tap with strict assertions, which tests import as `#tap`. tap's own `same` and `match` coerce, accept a substring for
 * a string, and accept any array for `[]`. Loading this module replaces them in the root test and in every subtest.
 */
import { isDeepStrictEqual } from 'node:util'
import root, { type Extra, Test } from 'tap'

type Fields = Readonly<Record<string, unknown>>
type MessageExtra = [message?: string | Extra, extra?: Extra]

const isObject = (value: unknown): value is Fields => typeof value === 'object' && value !== null

function isInstance(value: unknown, type: { readonly prototype?: object }): boolean {
  if (type === Number) return Number.isFinite(value)
  if (type === Object) return isObject(value)
  return Object.prototype.isPrototypeOf.call(type.prototype ?? {}, Object(value))
}

/**
 * Reduces `found` to what `pattern` describes, so that the two are deeply equal if they match and give a short diff if
 * not. A plain object selects the properties that it names, unless it is empty. A RegExp stands for a string that it
 * matches, and a constructor for an instance. Anything else stands for itself.
 */
function select(found: unknown, pattern: unknown): unknown {
  if (pattern instanceof RegExp) return typeof found === 'string' && found.search(pattern) >= 0 ? pattern : found
  if (typeof pattern === 'function') return isInstance(found, pattern) ? pattern : found
  if (!isObject(found) || !isObject(pattern)) return found
  if (Array.isArray(found) && Array.isArray(pattern)) return Array.from(found, (item, i) => select(item, pattern[i]))
  if (found instanceof Map && pattern instanceof Map)
    return new Map([...found].map(([key, value]) => [key, select(value, pattern.get(key))]))
  const keys = Object.keys(pattern)
  if (![Object.prototype, null].includes(Object.getPrototypeOf(pattern)) || keys.length === 0) return found
  return Object.fromEntries(keys.map((key) => [key, select(found[key], pattern[key])]))
}

function makeStrict(test: Test): void {
  function report(ok: boolean, details: Extra, [message, extra]: MessageExtra, otherwise: string): boolean {
    const [name, options] = typeof message === 'string' ? [message, extra] : [otherwise, message]
    return ok ? test.pass(name, { ...options }) : test.fail(name, { ...options, ...details })
  }
  function match(whole: unknown, wanted: unknown, ...rest: MessageExtra): boolean {
    // tap reports a failure at the caller of this function.
    test.currentAssert = test.match
    const found = select(whole, wanted)
    return report(isDeepStrictEqual(found, wanted), { found, wanted }, rest, 'should match pattern')
  }
  // The stricter a comparison is, the less its negation checks: almost any text differs from 'secret'.
  function notMatch(found: unknown, doNotWant: unknown, ...rest: MessageExtra): boolean {
    test.currentAssert = test.notMatch
    if (typeof found !== 'string' || !(doNotWant instanceof RegExp))
      return test.fail('notMatch needs a string and a RegExp; use notSame for other values', { found, doNotWant })
    return report(found.search(doNotWant) < 0, { found, doNotWant }, rest, 'should not match pattern')
  }
  Object.assign(test, { same: test.strictSame, notSame: test.strictNotSame })
  // `throws`, `rejects` and `resolveMatch` call `match`.
  Object.assign(test, { match, matchStrict: match, has: match, hasStrict: match })
  Object.assign(test, { notMatch, notMatchStrict: notMatch, notHas: notMatch, notHasStrict: notMatch })
  Object.assign(test, { matchOnly: test.strictSame, matchOnlyStrict: test.strictSame })
  Object.assign(test, { notMatchOnly: notMatch, notMatchOnlyStrict: notMatch })
  test.on('subtestAdd', (subtest) => subtest instanceof Test && makeStrict(subtest))
}

makeStrict(root)

/** The default export: the test of the file that is running. If Node.js runs a file directly, that is the root test. */
let fileTest: Test = root

/** The runner calls this before it loads each file. */
export function setFileTest(test: Test): void {
  fileTest = test
}

/** A module that several files import is loaded only once, so this test must own what it creates at its top level. */
export const processTest: Test = root

/** A pattern for any string that contains `text`. */
export const containing = (text: string): RegExp => new RegExp(text.replaceAll(/[.*+?^${}()|[\]\\]/g, '\\$&'))

export type { Test }
export { fileTest as default }
