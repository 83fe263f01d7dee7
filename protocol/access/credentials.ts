/** Keys and tokens as clients and members take them in. Nothing here may repeat one, or a part of one. */
import { LIMITS } from '../limits.js'
import { ProtocolError } from '../protocol-error.js'

/** Programs may make keys of their own. A shorter one is none, whatever hash was handed in. */
export const KEY_LENGTH_MIN = 32

const refuse = (detail: string) => new ProtocolError('INVALID_ARGUMENT', detail)

/** Of the form that Leasehold makes. */
export const isOwnKey = (text: string): boolean => /^lh_[\w-]{43}$/.test(text)
export const isToken = (text: string): boolean => /^e[wy][\w-]{10,}\.[\w-]*\.[\w-]*$/.test(text)

/** A key or a token. */
export function checkCredential(value: unknown, field = 'credential'): string {
  if (typeof value !== 'string') throw refuse(`${field} must be a string`)
  if (value.length <= LIMITS.credentialBytesMax && /^[!-~]+$/.test(value)) return value
  throw refuse(`${field} must be 1 to ${LIMITS.credentialBytesMax} bytes of visible ASCII, without spaces or line ends`)
}

/** A file of ASCII that was read as Latin-1, however an editor or a shell saved it: with a byte-order mark, as UTF-16, with a line's end. */
export const asciiOfFile = (latin1: string): string =>
  latin1
    .replace(/^(\xef\xbb\xbf|\xff\xfe|\xfe\xff)/, '')
    .replaceAll('\0', '')
    .trim()

/** The key or the token in such a file. Throws ProtocolError, which begins with `file`. */
export function credentialIn(latin1: string, file: string): string {
  const text = asciiOfFile(latin1)
  if (text === '') throw refuse(`${file}: is empty`)
  if (/[^!-~]|^["'{]/.test(text)) throw refuse(`${file}: must hold one key or token, and nothing else`)
  const half = /^lh_[\w-]{0,42}$/.test(text) || (text.startsWith('eyJ') && !isToken(text))
  if (half || text.length < KEY_LENGTH_MIN) throw refuse(`${file}: is cut off, or too short for a key or a token`)
  return checkCredential(text, `${file}: its text`)
}

/** For messages about a file that cannot be read: people give the secret where its path belongs. */
export function secretlessPath(path: string): string {
  const text = path.trim()
  const secret = isOwnKey(text) || isToken(text) || /^[0-9a-f]{32,}$|^[\w+/]{43}=$|PRIVATE KEY|^LS0tLS1/.test(text)
  return secret ? '(a secret, it seems, where the path of its file belongs)' : path
}

/** The last guard in front of logs and terminals, for keys and tokens that were sent where they do not belong, also after an escaped line break. */
export const withoutSecrets = (text: string): string =>
  text.replaceAll(
    /(?:\b|(?<=\\[nrt]))lh_[\w-]{43}(?![\w-])|(?:(?<![\w-])|(?<=\\[nrt]))eyJ[\w-]{10,}\.[\w-]+\.[\w-]*/g,
    '[redacted]',
  )
