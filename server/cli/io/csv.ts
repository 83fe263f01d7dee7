/** CSV as in RFC 4180, for both spreadsheets and programs. */

/** Without it, Excel reads UTF-8 as a legacy code page. */
export const BYTE_ORDER_MARK = '\ufeff'

const MONTH =
  'jan|ene|gen|f[eé][bv]|m[aä]r|mr[tz]|a[bpv]r|ma[gijy]|mei|giu|ju[iln]|lug|aug|ago|ao[uû]|se[pt]|o[cktu]t|nov|d[eéi][csz]'

/** Text that a spreadsheet may evaluate or convert, in English or another common locale. */
const CONVERTIBLE: readonly RegExp[] = [
  // Formulas, numbers, most dates, error values, leading white space, and the apostrophe itself.
  /^\P{L}/u,
  /^(true|false|wahr|falsch|vrai|faux|verdadero|verdadeiro|vero|falso|waar|onwaar|nan|inf|infinity)\s*$/i,
  // MARCH1, Jan-26
  new RegExp(`^(${MONTH})\\p{L}*\\P{L}*\\d`, 'iu'),
  // Mon 1 Dec, USD 5
  /\s\d/,
  // Amounts and era dates: CHF5, R$5, kr5, R6.1.1
  /^(\p{Lu}{1,3}|kr|zł|Rp|Rs|Fr)[.$-]?\d[\d.,/-]*$/u,
]

/**
 * A cell that stays text in a spreadsheet: text that might not gets a leading apostrophe. Removing one leading apostrophe
 * from the parsed cell always restores the text. It is always quoted, because some locales split cells at semicolons.
 */
export function csvText(text: string): string {
  const prefix = CONVERTIBLE.some((pattern) => pattern.test(text)) ? "'" : ''
  return `"${prefix}${text.replaceAll('"', '""')}"`
}
