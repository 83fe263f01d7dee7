/** The console's icons, as inline SVG. */

import type { JSX } from 'preact'

const PATHS = {
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  jobs: 'M3 7l2 2 4-4M3 17l2 2 4-4M13 7h8M13 17h8',
  leases: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3',
  quotas: 'M4.5 19a9 9 0 1 1 15 0M12 14l4-5',
  pools: 'M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z',
  history: 'M12 3a9 9 0 1 0 .01 0M12 7v5l3.5 2',
  sun: 'M12 8a4 4 0 1 0 .01 0M12 2v2M12 20v2M2 12h2M20 12h2M5 5l1.5 1.5M17.5 17.5 19 19M5 19l1.5-1.5M17.5 6.5 19 5',
  moon: 'M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10z',
  good: 'M12 3a9 9 0 1 0 .01 0M8 12.5l3 3 5-6',
  warn: 'M12 4 2.5 20h19zM12 10v4M12 17v.01',
  bad: 'M12 3a9 9 0 1 0 .01 0M12 8v5M12 16v.01',
  info: 'M12 3a9 9 0 1 0 .01 0M12 11v5M12 8v.01',
} as const

/** A decorative icon. The meaning must also be in text. */
export function Icon({ name }: { name: keyof typeof PATHS }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  )
}
