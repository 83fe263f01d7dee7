/** Quoting for commands that the CLI prints for the user to run. */
import { printable } from './output.js'

const octal = (text: string): string =>
  [...Buffer.from(text)].map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('')

/** Quotes a word for a POSIX shell. Unprintable characters need `$'...'`, and zsh expands a leading `=`. */
export function shellQuote(word: string): string {
  if (/^(?!=)[\w@%+=:,./-]+$/.test(word)) return word
  if (printable(word) === word) return `'${word.replaceAll("'", "'\\''")}'`
  return `$'${word.replaceAll(/[^\w =/-]+/g, octal)}'`
}
