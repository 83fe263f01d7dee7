/**
 * Decides what to do while only foreign endpoints answer. They may be strays beside an etcd that will be back, so the
 * member waits. It concludes that etcd was replaced only if every endpoint keeps answering, and none has the original.
 *
 * | what all endpoints have | outcome |
 * |---|---|
 * | a copy that may have every entry | wait for `leasehold recover etcd` |
 * | a copy that lacks entries, or is halted | use it, so that the reader confirms the loss and halts |
 * | no copy, in this member's etcd or at startup | exit |
 * | no copy, in another etcd | wait: a load balancer may have nothing else left |
 */
import type { PeerId } from '@leasehold/protocol'
import { EtcdError, type ForeignEtcdError } from '../../ports/index.js'
import { MISSING_KEYS_HELP, MOVE_HELP } from './advice.js'
import { otherClusterError } from './control.js'
import type { LocalCopy } from './local-copy.js'
import { answerMove } from './move.js'
import type { EtcdSession } from './session.js'
import {
  type ClusterView,
  describeViews,
  hasCluster,
  isOriginal,
  movesOf,
  originalsOf,
  type Survey,
  surveyEtcd,
  type View,
} from './survey.js'

const SURVEY_MS = 1_000
/** How long all endpoints must agree. It outlasts an election in etcd, during which a proxy may offer only a stray. */
const AGREEMENT_MS = 5_000
const WARNING_INTERVAL_MS = 60_000

export interface SearchOptions {
  readonly session: EtcdSession
  readonly clusterId: string
  readonly self: PeerId
  readonly copy: LocalCopy
  /** The newest entry that this member knows to be committed. */
  readonly newestIndex: () => number
  readonly fatal: (error: Error) => void
}

const isUnanimous = ({ refusal, unreachable }: Survey): boolean => refusal === null && unreachable.length === 0

export class ClusterSearch {
  readonly #options: SearchOptions
  readonly #session: EtcdSession
  readonly #warnedMs = new Map<string, number>()
  #searching = false
  #agreedSinceMs: number | null = null
  /** The copy for which this member has confirmed a move. It must not return to the old etcd while that stands. */
  #confirmed: View | null = null

  constructor(options: SearchOptions) {
    this.#options = options
    this.#session = options.session
    options.session.etcd.guard({ clusterId: options.clusterId, onForeign: (error) => this.#onForeign(error) })
  }

  /** For a log that ends before `index`: resolves with true if another node has that entry, and leaves this one. */
  async findEntry(index: number): Promise<boolean> {
    const { etcd } = this.#session
    const { endpoint } = etcd
    const sought = (view: View): boolean => this.#isHome(view) && view.control.end!.index >= index
    // If the loss is real, the halt is urgent.
    const survey = await surveyEtcd(this.#session, { wide: true, sought, limitMs: this.#session.extend(SURVEY_MS, 3) })
    const found = originalsOf(survey).find(sought)
    if (found === undefined) return false
    etcd.use(found.control.cluster)
    etcd.disconnect(endpoint)
    return true
  }

  readonly #isHome = (view: View): boolean => {
    const movesMin = this.#confirmed
      ? movesOf(this.#confirmed.control.cluster) + 1
      : movesOf(this.#session.etcd.cluster)
    return this.#isOurs(view) && isOriginal(view) && movesOf(view.control.cluster) >= movesMin
  }

  readonly #isOurs = (view: View): view is ClusterView =>
    hasCluster(view) && view.control.cluster.clusterId === this.#options.clusterId

  #onForeign({ endpoint, message }: ForeignEtcdError): void {
    const { clock, telemetry } = this.#session
    const nowMs = clock.monotonicMs()
    if (nowMs - (this.#warnedMs.get(endpoint) ?? Number.NEGATIVE_INFINITY) >= WARNING_INTERVAL_MS) {
      this.#warnedMs.set(endpoint, nowMs)
      telemetry.log('warn', 'skipping a foreign etcd', { reason: message })
    }
    if (!this.#searching) this.#search().catch(this.#options.fatal)
  }

  async #search(): Promise<void> {
    const session = this.#session
    const { etcd } = session
    this.#searching = true
    this.#agreedSinceMs = null
    const { answers } = etcd
    const isLost = (): boolean => !session.closed && (etcd.answers === answers || this.#confirmed !== null)
    // Usually the next endpoint has answered by the first check.
    for (await session.sleep(SURVEY_MS); isLost(); await session.sleep(SURVEY_MS)) {
      const wide = this.#agreedSinceMs !== null && session.clock.monotonicMs() - this.#agreedSinceMs >= AGREEMENT_MS
      const survey = await surveyEtcd(session, { sought: this.#isHome })
      if (!isLost()) break
      if (await this.#onSurvey(survey)) continue
      if (wide && this.#conclusion(survey) !== null) await this.#conclude()
    }
    etcd.suspended = null
    this.#searching = false
  }

  /** Resolves with true if the cluster was found. */
  async #onSurvey(survey: Survey): Promise<boolean> {
    const { etcd, clock } = this.#session
    const confirmed = this.#confirmed
    const isWithdrawn = ({ etcdClusterId, revision, control }: View): boolean =>
      etcdClusterId === confirmed?.etcdClusterId &&
      revision > confirmed.revision &&
      !control.values.has(this.#session.keys.move)
    if (survey.views.some(isWithdrawn)) this.#confirmed = null
    const home = originalsOf(survey).find(this.#isHome)
    if (home !== undefined) {
      this.#confirmed = null
      this.#agreedSinceMs = null
      etcd.use(home.control.cluster)
      return true
    }
    const copy = this.#copyIn(survey)
    const isAsked = copy?.control.values.has(this.#session.keys.move) === true
    if (isAsked) this.#confirmed = copy!
    this.#agreedSinceMs = isUnanimous(survey) ? (this.#agreedSinceMs ?? clock.monotonicMs()) : null
    const problem = new EtcdError('unavailable', this.#explain(survey))
    // Each retry would open a connection, and authenticate.
    etcd.suspended = isUnanimous(survey) || this.#confirmed !== null ? problem : null
    if (survey.views.length > 0) this.#session.report(problem)
    if (isAsked) await answerMove({ ...this.#options, view: copy! })
    return false
  }

  #copyIn({ views }: Survey): ClusterView | undefined {
    return views.filter(this.#isOurs).find((view) => !isOriginal(view))
  }

  #explain(survey: Survey): string {
    const { clusterId } = this.#options
    const copy = this.#copyIn(survey)
    const silent = survey.unreachable.length > 0 ? `; ${survey.unreachable.join(', ')} did not answer` : ''
    if (copy === undefined)
      return `no endpoint has cluster ${clusterId} under ${this.#session.keys.prefix}: ${describeViews(survey.views)}${silent}. ${MISSING_KEYS_HELP}`
    const ids = `from ${copy.control.cluster.etcdClusterId} to ${copy.etcdClusterId}`
    return `etcd's cluster id has changed ${ids} at ${copy.endpoint}${silent}. ${MOVE_HELP}`
  }

  /** A decision that ends the process needs the word of every node behind a load balancer. */
  async #conclude(): Promise<void> {
    const survey = await surveyEtcd(this.#session, { wide: true, sought: this.#isHome })
    if (await this.#onSurvey(survey)) return
    const conclusion = this.#conclusion(survey)
    if (conclusion instanceof Error) throw conclusion
    if (conclusion === null) return
    this.#confirmed = null
    this.#session.etcd.use(conclusion.control.cluster, conclusion.etcdClusterId)
  }

  /** The copy to halt on, the error to exit with, or null to wait. */
  #conclusion(survey: Survey): ClusterView | Error | null {
    const { copy: local, clusterId, newestIndex } = this.#options
    const { etcd, keys } = this.#session
    if (!isUnanimous(survey)) return null
    const copy = this.#copyIn(survey)
    const { index } = local.position
    if (copy !== undefined) {
      const { end, halted } = copy.control
      const lacksEntries = end.index < newestIndex() || (end.index === index && !local.endsWith(end))
      // An empty member cannot confirm anything. It saves what the copy has, for `recover quorum`.
      return lacksEntries || halted !== null || index === 0 ? copy : null
    }
    const view = survey.views.find(({ etcdClusterId }) => etcd.cluster === null || etcdClusterId === etcd.etcdClusterId)
    return survey.damage ?? (view === undefined ? null : otherClusterError(keys.prefix, clusterId, view.control, index))
  }
}
