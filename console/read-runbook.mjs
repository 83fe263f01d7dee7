/** Converts the runbook to the element trees that the console renders, because its security policy forbids `innerHTML`. */
import { readFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { marked } from 'marked'

const FOLDER = 'docs/monitoring'

/** Returns the `Entry` of `views/runbook/runbook.tsx` for each second-level heading. */
export function readRunbook() {
  const entries = []
  for (const token of marked.lexer(readFileSync(join(import.meta.dirname, '..', FOLDER, 'runbook.md'), 'utf8'))) {
    if (token.type === 'heading' && token.depth === 2) entries.push({ title: token.text, content: [] })
    else entries.at(-1)?.content.push(...convert(token))
  }
  return entries
}

/** `Backup and recovery` for `backup-and-recovery.md#startup-errors`. The image is built without the other pages. */
function pageName(href) {
  const name = posix.basename(href.split('#')[0], '.md').replaceAll('-', ' ')
  return name.replace(/^(?!etcd)./, (initial) => initial.toUpperCase())
}

const element = (tag, children) => ({ tag, children })
const childrenOf = ({ tokens }) => tokens.flatMap(convert)
const elements = (tag, tokens) => tokens.map((token) => element(tag, childrenOf(token)))

function convert(token) {
  switch (token.type) {
    case 'space':
      return []
    case 'text':
    case 'escape':
      return token.tokens === undefined ? [token.text] : childrenOf(token)
    case 'paragraph':
      return elements('p', [token])
    case 'strong':
    case 'em':
      return elements(token.type, [token])
    case 'codespan':
      return [element('code', [token.text])]
    case 'code':
      return [element('pre', [element('code', [token.text])])]
    case 'list':
      return [element(token.ordered ? 'ol' : 'ul', elements('li', token.items))]
    case 'table': {
      const head = element('thead', [element('tr', elements('th', token.header))])
      const rows = token.rows.map((cells) => element('tr', elements('td', cells)))
      return [element('table', [head, element('tbody', rows)])]
    }
    case 'link':
      if (token.href.startsWith('#')) return [{ ...element('a', childrenOf(token)), anchor: token.href.slice(1) }]
      // The console has no other page of the manual, so it names the page.
      return [...childrenOf(token), ' ', element('small', [`(manual: ${pageName(token.href)})`])]
    default:
      throw new Error(`the console cannot show the ${token.type} in ${FOLDER}/runbook.md: ${token.raw}`)
  }
}
