/**
 * Converts between the text of a field and its value. Spaces around the text are ignored, because they are usually
 * pasted by accident. Keys and tenants can be any string, so double quotes keep what is between them as it is.
 */

const isQuoted = (text: string): boolean => /^".+"$/s.test(text)

export function fromTyped(text: string): string {
  const trimmed = text.toWellFormed().trim()
  return isQuoted(trimmed) ? trimmed.slice(1, -1) : trimmed
}

/** The text that `fromTyped` turns into `value`. */
export const toTyped = (value: string): string => (value !== value.trim() || isQuoted(value) ? `"${value}"` : value)
