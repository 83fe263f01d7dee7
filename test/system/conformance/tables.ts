/** The generated tables of the conformance suite: the differences for the manual, and its coverage for its README. */
import { type Regions, table } from '../../docs/markdown.js'
import { ENTRY_POINTS, type EntryPoint, type Scenario } from './harness/scenario.js'
import { SUITES } from './suites.js'

/** A group is named as a whole if all of its entry points are listed. */
const GROUPS: Readonly<Record<string, readonly EntryPoint[]>> = {
  'a direct call': ['node', 'python', 'pythonAsync'],
  Python: ['python', 'pythonAsync'],
  'Node.js middleware': ['express', 'fastify', 'fetch'],
  'Python middleware': ['wsgi', 'asgi', 'flask', 'django', 'fastapi'],
  gateways: ['check', 'envoy'],
}

function describe(entryPoints: readonly EntryPoint[]): string {
  const left = new Set(entryPoints)
  const groups = Object.keys(GROUPS).filter(
    (name) => GROUPS[name]!.every((one) => left.has(one)) && GROUPS[name]!.every((one) => left.delete(one)),
  )
  return [...groups, ...[...left].map((one) => ENTRY_POINTS[one])].join(', ')
}

export function differenceRegions(): Regions {
  const rows = Object.values(SUITES)
    .flatMap(({ differences }) => differences)
    .map(({ situation, usually, entryPoints, instead }) => [situation, usually, describe(entryPoints), instead])
  return { differences: table(['situation', 'usually', 'except in', 'there'], rows) }
}

export function coverageRegions(): Regions {
  const scenarios = Object.values(SUITES).flatMap((suite) => suite.scenarios)
  const entryPoints = Object.keys(ENTRY_POINTS) as EntryPoint[]
  const countAt = (some: readonly Scenario<unknown>[], entryPoint: EntryPoint) =>
    String(some.filter((one) => one.entryPoints.includes(entryPoint)).length || '')
  const rows = [...new Set(scenarios.map(({ event }) => event))].sort().map((event) => {
    const some = scenarios.filter((one) => one.event === event)
    return [`\`${event}\``, ...entryPoints.map((entryPoint) => countAt(some, entryPoint))]
  })
  return { coverage: table(['event', ...entryPoints], rows) }
}
