/** Fetches pages of the history, and continues across the gaps that the member reports. */
import type { Body } from './bodies.js'
import type { HttpClient } from './http-client.js'

export type Gap = NonNullable<Body<'Events'>['gaps']>[number]

/** Query parameters of a history request. */
type PageQuery = Readonly<Record<string, string | number | undefined>>

export class HistoryPages {
  readonly #http: HttpClient
  readonly #onGap: (gap: Gap) => void
  /** The first event of each gap that was reported. It stays the same while the gap is being filled. */
  readonly #reported = new Set<number>()

  constructor(http: HttpClient, onGap: (gap: Gap) => void = () => {}) {
    this.#http = http
    this.#onGap = onGap
  }

  async one(path: string, params: PageQuery) {
    const query = new URLSearchParams()
    for (const [key, value] of Object.entries(params)) if (value !== undefined) query.set(key, String(value))
    // Older members reject the parameter, and report no gaps.
    if (this.#reported.size > 0) query.set('gaps', 'skip')
    const response = await this.#http.request<Body<'Events'>>({ method: 'GET', path: `${path}?${query}` })
    for (const gap of response.body.gaps ?? []) {
      if (!this.#reported.has(gap.first)) this.#onGap(gap)
      this.#reported.add(gap.first)
    }
    return response
  }

  async *all(path: string, first: PageQuery): AsyncGenerator<Body<'Events'>> {
    for (let next = first; ; ) {
      const { body } = await this.one(path, next)
      yield body
      if (body.next === null) return
      next = { ...first, after: body.next }
    }
  }
}
