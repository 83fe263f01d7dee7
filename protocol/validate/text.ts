/**
 * Measures strings and describes untrusted values for error messages. It avoids TextEncoder because this package uses
 * no platform APIs. Descriptions are truncated, so that an error stays short however large the input was.
 */

const ECHO_CHARS_MAX = 40

/** Length in UTF-8 bytes. A lone surrogate counts as three, the size of the replacement character. */
export function utf8Bytes(text: string): number {
  let bytes = text.length
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i)
    if (unit < 0x80) continue
    // A surrogate pair is four bytes in two units. Any other unit above 0x7ff takes three bytes.
    if (unit < 0x800) bytes += 1
    else if (isPairAt(text, i)) {
      bytes += 2
      i++
    } else bytes += 2
  }
  return bytes
}

function isPairAt(text: string, i: number): boolean {
  return (text.charCodeAt(i) & 0xfc00) === 0xd800 && (text.charCodeAt(i + 1) & 0xfc00) === 0xdc00
}

/** False if the string has a lone surrogate, which would not survive a round trip through UTF-8. */
export function isWellFormed(text: string): boolean {
  return !/\p{Surrogate}/u.test(text)
}

/** A short description of a value, to complete the message "must be ..., not". */
export function describe(value: unknown): string {
  switch (typeof value) {
    case 'number':
      return Object.is(value, -0) ? '-0' : String(value)
    case 'string':
      return `the string ${JSON.stringify(value.length > ECHO_CHARS_MAX ? `${value.slice(0, ECHO_CHARS_MAX)}...` : value)}`
    case 'boolean':
      return String(value)
    case 'bigint':
      return 'a BigInt'
    case 'undefined':
      return 'nothing'
    case 'object':
      if (value === null) return 'null'
      if (Array.isArray(value)) return 'an array'
      return value instanceof Uint8Array ? 'bytes' : 'an object'
    default:
      return `a ${typeof value}`
  }
}
