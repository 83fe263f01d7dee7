/** The banner of an outage. */
import type { ComponentChildren, JSX } from 'preact'
import { useContext } from 'preact/hooks'
import { OutageContext } from '../app/use-outage.js'
import { visible } from './format.js'
import { Notice } from './notice.js'

/** Renders nothing unless there is an outage. `children` state its effect on the page. */
export function OutageNotice({ children }: { children: ComponentChildren }): JSX.Element | null {
  const outage = useContext(OutageContext)
  if (outage === undefined) return null
  return (
    <div class="outage">
      <Notice tone="bad" runbook={outage.runbook}>
        <strong>{outage.summary}:</strong> {visible(outage.detail)}. {children}
      </Notice>
    </div>
  )
}
