/** A clock for countdowns. */
import { useEffect, useState } from 'preact/hooks'

/** Returns `performance.now()`, and renders the component again every `intervalMs`. For countdowns. */
export function useNow(intervalMs = 500): number {
  const [, setNow] = useState(0)
  useEffect(() => {
    const timer = setInterval(() => document.hidden || setNow(performance.now()), intervalMs)
    return () => clearInterval(timer)
  }, [intervalMs])
  return performance.now()
}
