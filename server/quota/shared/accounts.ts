/** A member's accounts: one for each shared quota that was requested recently. */
import type { QuotaView } from '@leasehold/protocol'
import type { Replica } from '../../replica/index.js'
import { Account } from './account.js'

export class Accounts {
  readonly #replica: Replica
  readonly #byName = new Map<string, Account>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get size(): number {
    return this.#byName.size
  }

  /** Returns the account of an existing quota, creating it or updating it to the current spec as needed. */
  open(name: string, nowMs: number): Account {
    const { state } = this.#replica
    const view = state.quota(name)!
    let account = this.#byName.get(name)
    if (account === undefined) {
      account = new Account(view, nowMs)
      this.#byName.set(name, account)
    }
    if (view.spec.parent === null && view.version === account.version) return account
    const chain = chainOf(this.#replica, name)
    const version = Math.max(...chain.map((one) => one.version))
    if (version !== account.version) account.updateSpec(chain, version)
    return account
  }

  get(name: string): Account | undefined {
    return this.#byName.get(name)
  }

  all(): IterableIterator<Account> {
    return this.#byName.values()
  }

  remove({ name }: Account): void {
    this.#byName.delete(name)
  }
}

/** The quota followed by its ancestors, from this member's applied state. */
export function chainOf({ state }: Replica, name: string): readonly QuotaView[] {
  const chain: QuotaView[] = []
  let view = state.quota(name)
  while (view !== null) {
    chain.push(view)
    view = view.spec.parent === null ? null : state.quota(view.spec.parent)
  }
  return chain
}
