/** Routing by URL fragment, such as `#/leases?name=billing%2Fleader`. Fragments work below any proxy path. */
import { useEffect, useState } from 'preact/hooks'
import { type Params, query } from '../api/request.js'

export type Section = 'overview' | 'leases' | 'quotas' | 'pools'

export interface Route {
  readonly section: string
  readonly params: Readonly<Record<string, string | undefined>>
}

/** The properties of a section's view. */
export interface ViewProps {
  readonly params: Route['params']
}

export const href = (section: Section, params: Params = {}): string => `#/${section}${query(params)}`

function currentRoute(): Route {
  const [, section, search] = /^#?\/?([^?]*)(.*)$/s.exec(location.hash)!
  return { section: section || 'overview', params: Object.fromEntries(new URLSearchParams(search)) }
}

/** Changes some parameters of the current view, without adding an entry to the browser's history. */
export function setParams(changes: Params): void {
  const { section, params } = currentRoute()
  location.replace(href(section as Section, { ...params, ...changes }))
}

export function useRoute(): Route {
  const [route, setRoute] = useState(currentRoute)
  useEffect(() => {
    const update = (): void => setRoute(currentRoute())
    addEventListener('hashchange', update)
    update()
    return () => removeEventListener('hashchange', update)
  }, [])
  return route
}
