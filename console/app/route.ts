/** Routing by URL fragment, such as `#/leases?name=billing%2Fleader`. Fragments work below any proxy path. */
import { useEffect, useState } from 'preact/hooks'
import { type Params, query } from '../api/request.js'
import { rememberFilters } from './filters.js'

export type Section = 'overview' | 'jobs' | 'leases' | 'quotas' | 'pools' | 'history' | 'runbook'

export interface Route {
  readonly section: string
  readonly params: Readonly<Record<string, string | undefined>>
}

/** The properties of a section's view. */
export interface ViewProps {
  readonly params: Route['params']
}

export const href = (section: Section, params: Params = {}): string => `#/${section}${query(params)}`

/** In these sections, the parameter `name` selects a detail page. In any other, it is a filter like the rest. */
const WITH_DETAILS: readonly string[] = ['jobs', 'leases', 'quotas', 'pools', 'runbook'] satisfies Section[]

/** The name whose detail page the route shows, if it shows one. */
export const detailOf = ({ section, params }: Route): string | undefined =>
  WITH_DETAILS.includes(section) ? params.name : undefined

function currentRoute(): Route {
  const [, section, search] = /^#?\/?([^?]*)(.*)$/s.exec(location.hash)!
  return { section: section || 'overview', params: Object.fromEntries(new URLSearchParams(search)) }
}

/** Changes some parameters of the current view, without adding an entry to the browser's history. */
export function setParams(changes: Params): void {
  const { section, params } = currentRoute()
  location.replace(href(section as Section, { ...params, ...changes }))
}

function visit(): Route {
  const route = currentRoute()
  if (detailOf(route) === undefined) rememberFilters(href(route.section as Section), query(route.params))
  return route
}

export function useRoute(): Route {
  const [route, setRoute] = useState(visit)
  useEffect(() => {
    const update = (): void => setRoute(visit())
    addEventListener('hashchange', update)
    update()
    return () => removeEventListener('hashchange', update)
  }, [])
  return route
}
