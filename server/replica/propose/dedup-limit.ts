/**
 * Bounds what the state remembers of requests, over all clients: the machine bounds each principal alone. A member judges at its own door, by what
 * it has applied, so the bound is no part of the state's meaning, and is passed by what is on its way.
 * Must never refuse a request that is remembered: its sender asks what came of it.
 */
import { type ClientCommand, type Command, OP } from '@leasehold/protocol'
import type { AppliedState } from '../state-machine.js'

export const REMEMBERS_ENOUGH = 'the cluster remembers as many requests as it may; nothing was executed'

/** Whether more would be remembered after this command than before. */
export function addsToRemembered(state: Pick<AppliedState, 'remembered'>, command: ClientCommand): boolean {
  if (command.op === OP.cancelWait) return state.remembered(command.principal, command.scope, command.key) !== 'request'
  if (!('request' in command) || command.request === null) return false
  const { scope, key, lowest } = command.request
  const known = state.remembered(command.principal, scope, key)
  // A session that has all its answers lets the old ones go with this request.
  return known === 'session' ? key !== lowest : known === 'nothing'
}

/** Whether the command repeats a request that has a record. */
export function isRemembered(state: Pick<AppliedState, 'remembered'>, command: Command): boolean {
  if (!('request' in command) || command.request === null) return false
  return state.remembered(command.principal, command.request.scope, command.request.key) === 'request'
}
