/** The reference model that simulations replay the log against: that of leases, joined with that of allowances. */
import { type Command, OK, OP, type Reply, USAGE_OUTCOME, type UsageOutcome } from '@leasehold/protocol'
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
      return { code: OK, fields: USAGE_OUTCOME.encode(outcome) }
    }
    const reply = super.execute(command, at)
    if (command.op === OP.quotaSet) allowances.execute(command, this.quotas.get(command.name)!.version)
    return reply
  }
}
