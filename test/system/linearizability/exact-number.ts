/**
 * Lossless JSON parsing for numbers that do not fit in a double. Rounding could make two different values equal and
 * hide a stale read, so such numbers are kept as digit strings.
 */

export class ExactNumber {
  /** The canonical form, without redundant zeros, so that equal numbers have equal strings. */
  readonly digits: string
  constructor(digits: string) {
    this.digits = digits
  }
}

/** A field name that is assumed not to occur in real input. */
const MARK = '\u0000digits'
const TOKEN = /"(?:[^"\\]|\\.)*"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g
const NUMBER = /^(-?)(\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i

/** Like `JSON.parse`, but returns an `ExactNumber` for each number that would be rounded. Throws `SyntaxError`. */
export function parseExactly(text: string): unknown {
  const parsed: unknown = JSON.parse(text)
  // A number with fewer digits and no exponent is never rounded.
  if (!/\d{16}|\d[eE]|\.\d{15}/.test(text)) return parsed
  let rounded = false
  const marked = text.replaceAll(TOKEN, (token) => {
    if (token.startsWith('"') || canonicalize(token) === canonicalize(String(Number(token)))) return token
    rounded = true
    return JSON.stringify({ [MARK]: canonicalize(token) })
  })
  return rounded
    ? JSON.parse(marked, (_, value) => (value?.[MARK] === undefined ? value : new ExactNumber(value[MARK])))
    : parsed
}

function canonicalize(number: string): string {
  const [, sign, whole = '', fraction = '', exponent = '0'] = NUMBER.exec(number) ?? []
  const digits = `${whole}${fraction}`.replace(/^0+/, '')
  const bare = digits.replace(/0+$/, '')
  const power = Number(exponent) - fraction.length + digits.length - bare.length
  return bare === '' ? '0' : `${sign}${bare}${power === 0 ? '' : `e${power}`}`
}

/** Returns a string that is equal for two scalar values exactly when the values are equal. */
export const canonicalText = (value: unknown): string =>
  value instanceof ExactNumber ? value.digits : JSON.stringify(value)
