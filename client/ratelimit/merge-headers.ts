/** Combines a limiter's response headers with those that earlier limiters set on the same response. */
import type { Headers } from './verdict.js'

/** Captures the `t` of each RateLimit item that has no tokens left. */
const EXHAUSTED = /;\s*r=0;\s*t=(\d+)/g

/**
 * The headers to set. RateLimit and RateLimit-Policy are lists, and get more items. Retry-After becomes the longest
 * known wait, which includes that of an earlier limiter whose last token this request took.
 */
export function mergeHeaders(own: Headers, existing: (name: string) => unknown): [name: string, value: string][] {
  const earlier = (name: string): string => [existing(name) ?? []].flat().join(', ')
  return Object.entries(own).map(([name, value]) => {
    if (name === 'ratelimit' || name === 'ratelimit-policy') return [name, append(earlier(name), value)]
    if (name !== 'retry-after') return [name, value]
    const seconds = [value, earlier(name), ...refills(earlier('ratelimit'))].map(Number).filter(Number.isInteger)
    return [name, String(Math.max(...seconds))]
  })
}

const refills = (list: string): readonly string[] => [...list.matchAll(EXHAUSTED)].map(([, seconds]) => seconds!)

function append(list: string, items: string): string {
  if (list === '') return items
  const known = list.split(', ')
  return [list, ...items.split(', ').filter((item) => !known.includes(item))].join(', ')
}
