/**
 * Tells the engine when to collect the whole heap. Left to itself it decides by how fast it is at it, and the same million leases take 740 MB in one run and
 * 990 in the next. A small heap may grow by more: each collection walks over all code, and a member with a part of a core does little else for half a second.
 */
import { constants, type NodeGCPerformanceDetail, PerformanceObserver } from 'node:perf_hooks'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'

const GROWTH = { percentMin: 60, percentMax: 200, bytes: 96 * 1_048_576 } as const

/** By how much a heap may grow of which so much is alive. */
export function growthPercent(aliveBytes: number): number {
  const percent = Math.round((100 * GROWTH.bytes) / aliveBytes)
  return Math.min(Math.max(percent, GROWTH.percentMin), GROWTH.percentMax)
}

/** For the rest of the process's life, which it does not prolong. */
export function governHeap(): void {
  const set = () => setFlagsFromString(`--heap-growing-percent=${growthPercent(getHeapStatistics().used_heap_size)}`)
  const isWhole = (entry: object) =>
    (entry as { detail: NodeGCPerformanceDetail }).detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR
  new PerformanceObserver((list) => {
    if (list.getEntries().some(isWhole)) set()
  }).observe({ type: 'gc' })
  set()
}
