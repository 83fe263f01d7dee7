/** Remembers the last URL of each list in this tab, so that a link back to the list restores its filters. */
import { readStored, store } from '../api/storage.js'

/** Maps a list's fragment, such as `#/leases`, to its last query string. */
let queries = new URLSearchParams(readStored('sessionStorage', 'filters') ?? '')

export function rememberFilters(list: string, query: string): void {
  if (query === '') queries.delete(list)
  else queries.set(list, query)
  store('sessionStorage', 'filters', String(queries) || null)
}

export const withFilters = (list: string): string => list + (queries.get(list) ?? '')

/** Filters contain names, which the next user of the tab may not be allowed to see. */
export function forgetFilters(): void {
  queries = new URLSearchParams()
  store('sessionStorage', 'filters', null)
}
