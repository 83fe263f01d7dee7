/** Paging through the tables of a lease's or a job's page. Each has its own URL parameter. */
import type { JSX } from 'preact'
import { setParams } from '../../app/route.js'

export const PAGE_SIZE = 8

/** The index of the first row of the page in the URL, or of the last page if the list has shrunk. */
export const offsetOf = (page: string | undefined, count: number, size = PAGE_SIZE): number =>
  Math.max(0, Math.min(Math.floor(Number(page)) || 1, Math.ceil(count / size)) - 1) * size

interface Props {
  readonly param: string
  readonly offset: number
  readonly count: number
  readonly size?: number
}

export function Pages({ param, offset, count, size = PAGE_SIZE }: Props): JSX.Element | null {
  if (count <= size) return null
  const end = Math.min(count, offset + size)
  const go = (step: number): void => setParams({ [param]: offset / size + 1 + step })
  return (
    <div class="pager lease-pager">
      <span class="muted">
        {offset + 1} to {end}
      </span>
      <button type="button" disabled={offset === 0} onClick={() => go(-1)}>
        Previous
      </button>
      <button type="button" disabled={end === count} onClick={() => go(1)}>
        Next
      </button>
    </div>
  )
}
