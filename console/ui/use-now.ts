/** A clock for countdowns. */
import { useEffect, useState } from 'preact/hooks'

const TICK_MS = 500

/**
 * Returns `performance.now()` as of the last tick, and renders the component again on the next. All components share
 * the ticks, so two countdowns of one value agree.
 */
export function useNow(): number {
  const [, setTicks] = useState(0)
  useEffect(() => {
    let timer = 0
    const tick = (): void => {
      if (!document.hidden) setTicks((ticks) => ticks + 1)
      timer = setTimeout(tick, Math.ceil(TICK_MS - (performance.now() % TICK_MS)))
    }
    tick()
    return () => clearTimeout(timer)
  }, [])
  return Math.floor(performance.now() / TICK_MS) * TICK_MS
}
