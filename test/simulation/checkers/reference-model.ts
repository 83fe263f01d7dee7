/** The reference model that simulations replay the log against: that of leases, joined with that of allowances. */
import {
  type Command,
  type KeyPlanSet,
  OK,
  OP,
  type Reply,
  USAGE_OUTCOME,
  type UsageOutcome,
} from '@leasehold/protocol'
import type { Entry } from '@leasehold/server/machine'
import { AllowanceModel } from '../../machine/allowances/model.js'
import { Model } from '../../machine/model/model.js'

export class ReferenceModel extends Model {
  readonly #allowances = new AllowanceModel(this.limits)

  override advanceTime(entry: Entry): void {
    super.advanceTime(entry)
    this.#allowances.advance(this.timeMs)
  }

  override execute(command: Command, at: number): Reply {
    const allowances = this.#allowances
    if (command.op === OP.usageTake || command.op === OP.usageAdjust || command.op === OP.usageReverse) {
      const before = allowances.windowsOpened
      const outcome = allowances.execute(command, 0) as UsageOutcome
      this.token += allowances.windowsOpened - before
      if (
        command.op === OP.usageAdjust &&
        command.kind !== 'settle' &&
        outcome.outcome === 'done' &&
        !outcome.replayed
      ) {
        this.copyPoolEvents()
        this.quotaEvent('quotaSet', command.item.quota, command.item.key, command.principal)
      }
      return { code: OK, fields: USAGE_OUTCOME.encode(outcome) }
    }
    if (command.op === OP.keyPlanSet) return this.once(command, (record) => this.#setKeyPlan(command, record))
    const reply = super.execute(command, at)
    if (command.op === OP.quotaSet) allowances.execute(command, this.quotas.get(command.name)!.version)
    return reply
  }

  /** Models the first assignment of a valid plan to a key. */
  #setKeyPlan(command: KeyPlanSet, record: Parameters<Model['recordOutcome']>[0]): Reply {
    const { name, key, principal } = command
    const { version } = this.quotas.get(name)!
    this.#allowances.execute(command, version)
    this.recordOutcome(record, { kind: 'quota', version })
    this.copyPoolEvents()
    this.quotaEvent('quotaSet', name, key, principal)
    return { code: OK, fields: [version, false] }
  }
}
