/**
 * An index of the waiters by member, principal and groups, for the commands that disconnect or evict them. Results are
 * in no particular order.
 */
import { type Groups, groupMatcher, hasRole, isGroup, type Role } from '@leasehold/protocol'
import { isWildcard } from '../access-indexes.js'
import { Fifo } from '../collections/fifo.js'
import { GenerationalMap } from '../collections/generational-map.js'
import { SetMap } from '../collections/set-map.js'
import type { Waiter } from './waiter.js'

/** Linked lists, so that a wait adds no entry to a hash table if its principal already has one. */
type ByPrincipal = GenerationalMap<string, Fifo<Waiter>>

export class WaiterCallers {
  readonly #byMember = new Map<string, ByPrincipal>()
  readonly #byGroups = new SetMap<Groups, Waiter>()

  /** The waiter's `member` and `groups` must not change until it is removed. */
  add(waiter: Waiter): void {
    const byPrincipal = this.#byMember.get(waiter.member) ?? this.#addMember(waiter.member)
    let list = byPrincipal.get(waiter.principal)
    if (list === undefined) {
      list = new Fifo()
      byPrincipal.add(waiter.principal, list)
    }
    list.append(waiter)
    if (waiter.groups !== undefined) this.#byGroups.add(waiter.groups, waiter)
  }

  remove(waiter: Waiter): void {
    const byPrincipal = this.#byMember.get(waiter.member)!
    const list = byPrincipal.get(waiter.principal)!
    list.remove(waiter)
    if (list.first === null) byPrincipal.delete(waiter.principal)
    if (waiter.groups !== undefined) this.#byGroups.delete(waiter.groups, waiter)
  }

  ofMember(member: string): Waiter[] {
    return [...(this.#byMember.get(member)?.all().values() ?? [])].flatMap((list) => [...list])
  }

  ofPrincipal(principal: string): Waiter[] {
    return [...this.#byMember.values()].flatMap((byPrincipal) => [...(byPrincipal.get(principal) ?? [])])
  }

  /** A role with a wildcard is matched against every waiting principal, and one with a group against all groups. */
  withRole(role: Role): Waiter[] {
    const wildcards = { principals: role.principals.filter(isWildcard) }
    const groups = { principals: role.principals.filter(isGroup) }
    const lists: Iterable<Waiter>[] = role.principals.map((principal) => this.ofPrincipal(principal))
    for (const byPrincipal of wildcards.principals.length === 0 ? [] : this.#byMember.values())
      for (const [principal, list] of byPrincipal.all()) if (hasRole(principal, wildcards)) lists.push(list)
    for (const [given, waiters] of groups.principals.length === 0 ? [] : this.#byGroups.entries())
      if (groupMatcher(given, [])(groups)) lists.push(waiters)
    return [...new Set(lists.flatMap((list) => [...list]))]
  }

  /** A member's entry outlasts its last waiter, because the next one usually follows soon. */
  #addMember(member: string): ByPrincipal {
    for (const [other, { size }] of this.#byMember) if (size === 0) this.#byMember.delete(other)
    const byPrincipal: ByPrincipal = new GenerationalMap()
    this.#byMember.set(member, byPrincipal)
    return byPrincipal
  }
}
