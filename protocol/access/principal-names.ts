/**
 * How names from JWTs and certificates are written in roles. Stored names and callers' names are both percent-encoded,
 * so the state machine compares them as plain text. Only input is converted, never a stored role.
 */

/** The start of a name that a JWT or a certificate supplies, such as `cert:` or `group~corp:`. */
const QUALIFIER = '(?:cert|(?:jwt|group)(?:~[a-z0-9.-]+)?):'
const QUALIFIED = new RegExp(`^${QUALIFIER}`)
const SECOND_NAME = new RegExp(`\\s${QUALIFIER}`)

/** The escapes of one UTF-8 character, or else any one character. */
const CHARACTER = /%[0-7][\dA-F]|%[CD][\dA-F]%[\dA-F]{2}|%E[\dA-F](?:%[\dA-F]{2}){2}|%F[0-4](?:%[\dA-F]{2}){3}|./gsu
/** A trailing `*`, and before it the start of a character's escapes, which the `*` completes. */
const WILDCARD = /(?:%[C-F][\dA-F](?:%[89AB][\dA-F]){0,2})?(?:%[\dA-F]?)?\*$/

/** Percent-encodes `%`, `,`, `*` and everything outside visible ASCII. Throws on an unpaired surrogate. */
export const encodeName = (name: string): string =>
  name.replace(/[^!-~]|[%,]/gu, encodeURIComponent).replaceAll('*', '%2A')

/**
 * Encodes a pattern whose name is written as in the credential, percent-encoded, or both. A pattern that could match
 * without this is returned unchanged, so encoding twice is the same as once. So is one that is probably a mistake, for
 * the caller to reject: it has a `*` before its end, or is a list separated by spaces.
 */
export function encodePattern(pattern: string): string {
  if (!QUALIFIED.test(pattern) || SECOND_NAME.test(pattern) || /\*.|\p{Surrogate}/su.test(pattern)) return pattern
  const wildcard = WILDCARD.exec(pattern)?.[0] ?? ''
  return pattern.slice(0, pattern.length - wildcard.length).replace(CHARACTER, encodeUnlessEscape) + wildcard
}

function encodeUnlessEscape(text: string): string {
  try {
    if (encodeName(decodeURIComponent(text)) === text) return text
  } catch {
    // It is not an escape, so it stands for itself.
  }
  // Only the first % is known to be literal: an escape may follow it.
  return text.startsWith('%') ? `%25${text.slice(1).replace(CHARACTER, encodeUnlessEscape)}` : encodeName(text)
}

/**
 * Splits a list at its commas, except within an LDAP distinguished name such as `group:CN=Doe\, J,OU=Sales`. No
 * principal looks like `OU=Sales`, because the names of key owners have no `=`.
 */
export function splitPrincipals(list: string): string[] {
  const names: string[] = []
  for (const part of list.split(',')) {
    const last = names.at(-1) ?? ''
    const continues = QUALIFIED.test(last) && last.includes('=') && (last.endsWith('\\') || /^ *[\w.-]+ *=/.test(part))
    names.push(continues ? `${names.pop()},${part}` : part)
  }
  return names
}
