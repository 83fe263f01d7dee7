/** The quota services of an in-memory cluster, whose clocks start on Thursday, January 1, 2026, at 00:00 UTC. */
import {
  ADJUSTED,
  type ClientCommand,
  checkQuotaSpec,
  EXCEEDED,
  errorOfWire,
  type KeyChange,
  type LimitState,
  OK,
  OP,
  type Reply,
  TAKE,
  TAKEN,
  type TakeRequest,
} from '@leasehold/protocol'
import { type Decision, encodeDecision, type MemberQuotas } from '@leasehold/server/quota'
import type { Recipient } from '@leasehold/server/replica'
import type { MemoryCluster, PeerNetwork } from '../../../support/memory-cluster.js'
import { type Cluster, startCluster } from '../../replica/support/cluster.js'

export interface TakeOptions extends Partial<TakeRequest> {
  /** The index of the member. Defaults to a follower, if there is one. */
  readonly at?: number
  readonly key?: string
  readonly plan?: string
  readonly attempt?: number
}

/** Like a session, it sees a reply only once that is flushed. */
export class Caller implements Recipient {
  result: Reply | null = null
  #unflushed: Reply | null = null

  reply(_id: number, _attempt: number, code: number, fields: readonly unknown[]): void {
    if (this.#unflushed !== null) throw new Error('a request got two replies')
    this.#unflushed = { code, fields }
  }

  decide(id: number, attempt: number, decision: Decision): void {
    const { code, fields } = encodeDecision(decision)
    this.reply(id, attempt, code, fields)
  }

  flush(): void {
    this.result = this.#unflushed
  }

  /** Such as `took 3`, `took 3 by shadow`, `denied by month`, `paused` or `NO_QUORUM`. */
  get outcome(): string {
    if (this.result === null) return 'waiting'
    const { code, fields } = this.result
    if (code === OK) {
      const { taken, how } = TAKEN.decode(fields)
      return how === 'key' ? `took ${taken}` : `took ${taken} by ${how}`
    }
    if (errorOfWire(code) !== 'QUOTA_EXCEEDED') return errorOfWire(code)
    const { reason, limits = [] } = EXCEEDED.decode(fields)
    return reason ?? `denied by ${limits.flatMap(({ name, exhausted }) => (exhausted ? name : []))}`
  }

  get state() {
    return (this.result!.code === OK ? TAKEN : EXCEEDED).decode(this.result!.fields)
  }
}

const remainders = (limits: readonly LimitState[] = []) =>
  Object.fromEntries(limits.map(({ name, remaining }) => [name, remaining]))

export class Allowances<AnyCluster extends MemoryCluster<PeerNetwork> = Cluster> {
  readonly cluster: AnyCluster
  #requests = 0

  private constructor(cluster: AnyCluster) {
    this.cluster = cluster
  }

  /** Starts the services of a running cluster. */
  static async on<AnyCluster extends MemoryCluster<PeerNetwork>>(cluster: AnyCluster): Promise<Allowances<AnyCluster>> {
    return new Allowances(await cluster.serve())
  }

  /** Starts a cluster with the per-key quota `q`. */
  static async of(members: number, spec: object): Promise<Allowances> {
    const fixture = await Allowances.on(await startCluster(members))
    await fixture.set(spec)
    return fixture
  }

  get services(): readonly MemberQuotas[] {
    return this.cluster.members.map(({ services }) => services.quotas)
  }

  get leader(): number {
    return this.cluster.members.indexOf(this.cluster.leader)
  }

  get follower(): number {
    return (this.leader + 1) % this.services.length
  }

  /** The index of the last applied entry. */
  get logIndex(): number {
    return this.cluster.leader.replica.status.appliedIndex
  }

  async command(command: object): Promise<void> {
    const { code, fields } = await this.cluster.leader.call({
      principal: 'p',
      request: null,
      ...command,
    } as ClientCommand)
    if (code !== OK) throw new Error(String(fields[0]))
    await this.cluster.advance(50)
  }

  set(spec: object, name = 'q'): Promise<void> {
    return this.command({ op: OP.quotaSet, name, spec: checkQuotaSpec({ perKey: true, ...spec }) })
  }

  start(cost: number, { at = this.follower, key = 'k', plan, attempt = 1, ...rest }: TakeOptions = {}): Caller {
    const caller = new Caller()
    const items = [{ quota: 'q', key, cost, ...(plan && { plan }) }]
    this.services[at]!.take({ mode: TAKE.all, items, ...rest }, caller, 1, attempt, Number.POSITIVE_INFINITY)
    caller.flush()
    return caller
  }

  async answered(...callers: Caller[]): Promise<string[]> {
    await this.cluster.waitFor('all are answered', () => callers.every(({ result }) => result !== null))
    return callers.map(({ outcome }) => outcome)
  }

  async take(cost: number, options: TakeOptions = {}): Promise<string> {
    return (await this.answered(this.start(cost, options)))[0]!
  }

  /** The remainder of each limit, by name. */
  async left(options: TakeOptions = {}): Promise<Record<string, number>> {
    const caller = this.start(1, { mode: TAKE.peek, ...options })
    await this.answered(caller)
    return remainders(caller.state.limits)
  }

  /** Resolves to the remainders afterward, or to the error's code. */
  async adjust(kind: 'change' | 'grant', tokens: number | null, more: Partial<KeyChange> & { per?: 'day' } = {}) {
    const [caller, service] = [new Caller(), this.services[this.follower]!]
    const adjustment = { quota: 'q', key: 'k', request: `r${++this.#requests}`, ...more }
    if (kind === 'change') service.change({ ...adjustment, tokens }, caller, 1, 1, 'p')
    else service.grant({ per: null, ...adjustment, tokens: tokens! }, caller, 1, 1, 'p')
    caller.flush()
    await this.cluster.waitFor('it is answered', () => caller.result !== null)
    const { code, fields } = caller.result!
    return code === OK ? remainders(ADJUSTED.decode(fields).limits) : errorOfWire(code)
  }

  /** Rows such as `k month 3`. */
  usage(window: 'current' | 'previous' = 'current'): string[] {
    const { usage } = this.services[this.leader]!.usage({ name: 'q', window, per: null, after: null, limit: 100 })
    return usage.map(({ key, per, used }) => `${key} ${per} ${used}`)
  }

  /** Steps every wall clock, and lets the members exchange the new time. */
  async jump(ms: number): Promise<void> {
    for (const { clock } of this.cluster.members) clock.shiftWall(ms)
    await this.cluster.advance(this.services.length > 1 ? 2_500 : 0)
  }
}
