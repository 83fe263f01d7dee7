/** Notices and their tones. */

import type { ComponentChildren, JSX } from 'preact'
import { href } from '../app/route.js'
import type { Anchor } from '../app/runbook-anchors.js'
import { Icon } from './icon.js'

export type Tone = 'good' | 'warn' | 'bad' | 'info'

/** A problem must name its entry in the runbook. Null is for the result of the user's own input or action. */
type Props = { readonly children: ComponentChildren } & (
  | { readonly tone: 'good' | 'info'; readonly runbook?: never }
  | { readonly tone: Tone; readonly runbook: Anchor | null }
)

/** A sentence that needs attention. Screen readers announce it, so its text should not change with every poll. */
export function Notice({ tone, runbook, children }: Props): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone} />
      <div>{children}</div>
      {runbook && (
        <a class="runbook-link" href={href('runbook', { name: runbook })}>
          Runbook
        </a>
      )}
    </div>
  )
}

/** A state in one or two words. Without a tone, it is gray. */
export function Badge({ tone, children }: { tone?: Tone | undefined; children: ComponentChildren }): JSX.Element {
  return <span class={`badge ${tone ?? ''}`}>{children}</span>
}
