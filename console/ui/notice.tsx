/** Notices and their tones. */

import type { ComponentChildren, JSX } from 'preact'
import { Icon } from './icon.js'

export type Tone = 'good' | 'warn' | 'bad' | 'info'

/** A sentence that needs attention. Screen readers announce it, so its text should not change with every poll. */
export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone} />
      <div>{children}</div>
    </div>
  )
}

/** A state in one or two words. Without a tone, it is gray. */
export function Badge({ tone, children }: { tone?: Tone | undefined; children: ComponentChildren }): JSX.Element {
  return <span class={`badge ${tone ?? ''}`}>{children}</span>
}
