/** A machine with registered members, and helpers to set quotas, draw tokens and report usage. */
import {
  type Bandwidth,
  type Command,
  type Demand,
  type Draw,
  INTERNAL_OP,
  incarnation,
  logIndex,
  OP,
  OPERATIONS,
  QUOTA_DEFAULTS,
  type QuotaDelete,
  type QuotaSet,
  type QuotaSpec,
  type Reply,
  type RequestToken,
  type Reserved,
  type UsageReport,
} from '@leasehold/protocol'
import type { ApplyResult, DrawOutcome, MachineLimits } from '@leasehold/server/machine'
import { Driver, register } from '../driver.js'

export const per = (tokens: number, perMs: number, burst: number): Bandwidth => ({ tokens, perMs, burst })

export const specOf = (bandwidths: readonly Bandwidth[], more: Partial<QuotaSpec> = {}): QuotaSpec => ({
  ...QUOTA_DEFAULTS,
  bandwidths,
  ...more,
})

export const set = (name: string, spec: QuotaSpec, request: RequestToken | null = null): QuotaSet => ({
  op: OP.quotaSet,
  principal: 'operator',
  name,
  spec,
  request,
})

export const remove = (name: string, request: RequestToken | null = null): QuotaDelete => ({
  op: OP.quotaDelete,
  principal: 'operator',
  name,
  request,
})

type Wants = Readonly<Record<string, number | readonly Demand[]>>

export class QuotaFixture extends Driver {
  readonly runs = new Map<string, number>()
  readonly #seqs = new Map<string, number>()
  nowMs = 10_000
  readonly #format: number

  constructor(limits: Partial<MachineLimits> = {}, members: readonly string[] = ['n1', 'n2'], format = 1) {
    super(limits)
    this.#format = format
    const voters = members.map((member) => `${member}@d`)
    const addresses = Object.fromEntries(voters.map((peer) => [peer, 'here:1']))
    const configuration = { voters, outgoing: [], learners: [], addresses }
    if (format > 1) this.execute(this.nowMs, { op: INTERNAL_OP.configure, configuration })
    for (const member of members) this.register(member)
  }

  /** Registers a new incarnation of the member. */
  register(member: string): void {
    const { fields } = this.execute(this.nowMs, register(member, undefined, this.#format))
    this.runs.set(member, OPERATIONS.register.reply.decode(fields).incarnation)
    this.#seqs.set(member, 0)
  }

  /** Applies the command at the machine's own time with a high index, for a machine that this driver did not build. */
  applyLate(command: Command): ApplyResult {
    return this.machine.apply({ ...this.entry(this.machine.timeMs, [command]), index: logIndex(1_000) })
  }

  do(command: Command): Reply {
    return this.execute(this.nowMs, command)
  }

  /** Builds a draw with the member's next seq, unless `seq` is given. */
  makeDraw(member: string, wants: Wants, reports: readonly UsageReport[] = [], seq?: number): Draw {
    const next = seq ?? this.#seqs.get(member)! + 1
    this.#seqs.set(member, Math.max(next, this.#seqs.get(member)!))
    const list = Object.entries(wants).map(([quota, demands]) => ({
      quota,
      demands: typeof demands === 'number' ? [[demands, 1, 1] as const] : demands,
    }))
    return { member, incarnation: incarnation(this.runs.get(member)!), seq: next, reports, wants: list }
  }

  allocate(...draws: Draw[]): ApplyResult {
    return this.allocateReserving([], ...draws)
  }

  /** Like `allocate`, but with tokens reserved for others. */
  allocateReserving(reserved: readonly Reserved[], ...draws: Draw[]): ApplyResult {
    return this.at(this.nowMs, { op: INTERNAL_OP.allocate, draws, reserved })
  }

  /** Executes one member's draw and returns the outcome of each want. */
  draw(member: string, wants: Wants, reports: readonly UsageReport[] = []): readonly DrawOutcome[] {
    return this.allocate(this.makeDraw(member, wants, reports)).drawn[0]!.outcomes
  }

  granted(member: string, wants: Wants, reports: readonly UsageReport[] = []): number[] {
    return this.draw(member, wants, reports).map(({ granted }) => granted)
  }

  /** The member's open allotment of this quota, or null. */
  allotment(member: string, quota: string) {
    return this.machine.allotmentsOf(member).find((one) => one.quota === quota) ?? null
  }

  available(quota: string): number {
    return this.machine.quota(quota)!.available
  }
  outstanding(quota: string): number {
    return this.machine.quota(quota)!.outstanding
  }
}
