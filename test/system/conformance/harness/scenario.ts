/** The vocabulary of the conformance suite: entry points, events, scenarios and the differences that stay. */
import type { Case } from './case.js'

/** The ways into the product, with their names in the manual. */
export const ENTRY_POINTS = {
  node: 'Node.js',
  python: "Python's `Client`",
  pythonAsync: "Python's `AsyncClient`",
  go: 'Go',
  run: '`leasehold run`',
  express: 'Express',
  fastify: 'Fastify',
  fetch: 'fetch handlers',
  wsgi: 'WSGI',
  asgi: 'ASGI',
  flask: 'Flask',
  django: 'Django',
  fastapi: 'FastAPI',
  netHttp: "Go's middleware",
  check: "the gateway's check",
  envoy: "Envoy's service",
} as const
export type EntryPoint = keyof typeof ENTRY_POINTS

export type Feature = 'lock' | 'leader' | 'job' | 'schedule' | 'partition' | 'rate' | 'allowance'

/** Events that affect the whole cluster. `Case.during` causes them. */
export const CLUSTER_EVENTS = ['restart', 'frozenMember', 'lostQuorum'] as const
export type ClusterEvent = (typeof CLUSTER_EVENTS)[number]
/** A scenario causes the other events itself, through its proxy, the operator's client or its driver. */
export type Event =
  ClusterEvent | 'none' | 'proxyReload' | 'burst' | 'changedSetting' | 'missingKey' | 'throw' | 'overrun' | 'shutdown'

export const clusterEventOf = ({ event }: { readonly event: Event }): ClusterEvent | undefined =>
  CLUSTER_EVENTS.find((one) => one === event)

/** The point of the work at which the event happens. */
export const MOMENTS = ['start', 'middle', 'end'] as const
export type Moment = (typeof MOMENTS)[number]

/** The guarantees that depend on an entry point's own code. protocol/spec/guarantees.md states them. */
export const GUARANTEES = [
  'one holder',
  'a holder learns of its loss',
  'stopping waits for running work',
  'a job runs once',
  'a retry executes once',
  'a limit is enforced',
  'only what was served is billed',
] as const
export type Guarantee = (typeof GUARANTEES)[number]

/** What the caller got, what was billed or recorded, and what was logged. Expected results are `t.match` patterns. */
export type Result = Readonly<Record<string, unknown>>

export interface Scenario<Driver> {
  /** `kind of work: situation`. It is unique in the suite, because differences refer to it. */
  readonly name: string
  readonly feature: Feature
  readonly event: Event
  readonly moment?: Moment
  readonly entryPoints: readonly EntryPoint[]
  /** The guarantee without which it fails. The gate then runs it at each entry point, unless it has `soak`. */
  readonly guards?: Guarantee
  /** Set if it needs an idle machine or much time. It then has a cluster of its own. */
  readonly soak?: true
  /** It must not branch on the entry point. */
  run(driver: Driver, test: Case): Promise<Result>
  readonly expected: Result
}

/** A difference between entry points that released programs need. The manual prints the texts, which are Markdown. */
export interface Difference {
  readonly situation: string
  readonly usually: string
  readonly entryPoints: readonly EntryPoint[]
  readonly instead: string
  /** Set if this page of the manual describes the difference, so that the table of differences omits it. */
  readonly describedIn?: string
  /** By the scenario's name, the fields of its expected result that these entry points replace. */
  readonly results: Readonly<Record<string, Result>>
}

/** The scenarios of related features, and the means to run them through each entry point. */
export interface Suite<Driver> {
  readonly scenarios: readonly Scenario<Driver>[]
  readonly differences: readonly Difference[]
  /** More flags for every member. */
  readonly flags?: readonly string[]
  /** Set if the members require authentication. The operator then has `Testbed.adminKey`. */
  readonly authenticates?: true
  /** Entry points whose warnings are in a member's log. They get separate clusters, because that log is rate limited. */
  readonly loggedByMembers?: readonly EntryPoint[]
  /** Set if the entry points of a scenario of the soak may share its cluster, because they mostly wait. */
  readonly soaksEntryPointsTogether?: true
  /** Why an entry point cannot run on this machine, or false if it can. */
  missing(entryPoint: EntryPoint): string | false
  startDriver(entryPoint: EntryPoint, test: Case): Promise<Driver>
}

export function expectedOf<Driver>(suite: Suite<Driver>, scenario: Scenario<Driver>, entryPoint: EntryPoint): Result {
  const own = suite.differences.filter(({ entryPoints }) => entryPoints.includes(entryPoint))
  return Object.assign({}, scenario.expected, ...own.map(({ results }) => results[scenario.name]))
}
