/** Safe display of untrusted strings. */

import type { JSX } from 'preact'
import { visible } from './format.js'

/** Shows a name, key, holder or metadata. It wraps at any length, and cannot reorder the text around it. */
export function Text({ children }: { children: string }): JSX.Element {
  return <bdi class="text">{visible(children)}</bdi>
}
