import type { JSX } from 'preact'
import type { ViewProps } from '../../app/route.js'
import { Page } from '../../ui/layout.js'

export function Overview(_: ViewProps): JSX.Element {
  return <Page title="Overview">{null}</Page>
}
