/** Generates docs/errors.md from the error table. Run as a program, it writes the page; a test checks for drift. */
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { ERRORS, type ErrorCode } from '@leasehold/protocol'

export const PAGE = join(import.meta.dirname, '..', '..', '..', 'docs', 'errors.md')

const OPENING = `# Errors

Every error has one stable code. Over HTTP it is the \`code\` of the problem document. In the library it is the \`code\` of the error
that is thrown. On the session's wire it is a number.

- **Retry** says whether the same request may succeed later without a change.
- **Whether anything was executed** does not follow from the code. The error's field \`executed\` says it: \`yes\`, \`no\` or \`unknown\`.

This page is made from \`protocol/errors.ts\` by \`npm run docs\`.
`

const HEAD = ['Code', 'HTTP', 'Wire', 'Retry', 'Meaning', 'What to do']

export function errorPage(): string {
  const rows = (Object.keys(ERRORS) as ErrorCode[]).map((code) => {
    const { status, wire, retryable, title, help } = ERRORS[code]
    return [`\`${code}\``, status || 'client', wire || '-', retryable ? 'yes' : 'no', title, help]
  })
  const table = [HEAD, HEAD.map(() => '---'), ...rows].map((cells) => `| ${cells.join(' | ')} |`)
  return `${OPENING}\n${table.join('\n')}\n`
}

if (import.meta.url === pathToFileURL(resolve(process.argv[1] ?? '')).href) writeFileSync(PAGE, errorPage())
