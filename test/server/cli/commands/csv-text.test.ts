/** Which keys get an apostrophe in CSV. */
import { createHash } from 'node:crypto'
import { csvText } from '@leasehold/protocol'
import t from '#tap'

const isEscaped = (key: string): boolean => csvText(key).startsWith(`"'`)
const list = (...lines: string[]): string[] => lines.join('|').split('|')

t.test('text that a spreadsheet leaves alone is not escaped', async (t) => {
  const keys = list(
    '42abc|42|0|12345678901|1e5x|1e5e7|3com|7-eleven|1_000|42a|5f3a9c1|dec0de12|feb14abc|10.0.0.1|2001:db8::1',
    'A1|C1001|ABC-123|cus_123|team 7|marketing-1|mark1|junior-7|may|_a|/path|#general|(a)|"a"|a=1|1@example.com|😀',
    '12345678-1234-4123-8123-123456789012|12345dec-1234-4123-8123-123456789012|01ARZ3NDEKTSV4RRFFQ69G5FAV',
  )
  t.strictSame(keys.filter(isEscaped), [])
  const digests = Array.from({ length: 20_000 }, (_, at) => createHash('sha1').update(String(at)).digest('hex'))
  const uuids = digests.map((hex) => hex.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/, '$1-$2-$3-$4-$5'))
  t.strictSame([...digests, ...uuids].filter(isEscaped), [])
})

t.test('text that a spreadsheet changes or executes is escaped', async (t) => {
  const keys = list(
    "=1+1|+a|-a|@a|＝a| a|a |\ta|a\nb|a\x7f|\ufeffa|'a|#N/A|#DIV/0!|#NAME?|TRUE|false|Wahr",
    '007|00|123456789012|12345678901234567|1e5|1E+15|1.5e-3|12e34567|1.50|.5|1,000|1 000|5%|(5)|1 1/2|１２|192.168.100.200',
    '$5|5€|CHF5|R$5|R5|5 kr|USD 5|5円',
    '3-4|1/2|1.2.3|2026-01-02|2026-01-02T03:04:05.6Z|12:30|3pm|3 a|1:30 PM|2026年1月2日|H31.4.30',
    'MARCH1|MARC1|SEPT2|Jan-26|1dec|3feb2026|Dec 1, 2026|Mon 1 Dec|1. März|1 de enero',
  )
  t.strictSame(
    keys.filter((key) => csvText(key) !== `"'${key}"`),
    [],
  )
})
