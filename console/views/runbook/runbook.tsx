/** The runbook. It is part of the bundle, so it needs no credential, and opens even if the member has stopped. */
import { type ComponentChild, h, type JSX } from 'preact'
import { href, type ViewProps } from '../../app/route.js'
import { anchorOfTitle } from '../../app/runbook-anchors.js'
import { Card, Page } from '../../ui/layout.js'

/** Text, an element, or with `anchor` a link to another entry. */
type Node = string | { readonly tag: string; readonly anchor?: string; readonly children: readonly Node[] }

interface Entry {
  readonly title: string
  readonly content: readonly Node[]
}

/** `build.mjs` defines it. */
declare const RUNBOOK: readonly Entry[]

function render(node: Node): ComponentChild {
  if (typeof node === 'string') return node
  const { tag, anchor, children } = node
  return h(tag, anchor === undefined ? null : { href: href('runbook', { name: anchor }) }, ...children.map(render))
}

/** Shows the entry `name`, or all if there is no such entry. */
export function Runbook({ params }: ViewProps): JSX.Element {
  const selected = RUNBOOK.find(({ title }) => anchorOfTitle(title) === params.name)
  return (
    <Page title="Runbook" actions={selected && <a href={href('runbook')}>All entries</a>}>
      {(selected ? [selected] : RUNBOOK).map(({ title, content }) => (
        <Card key={title} title={title}>
          <div class="runbook">{content.map(render)}</div>
        </Card>
      ))}
    </Page>
  )
}
