/**
 * Drops commands that were accepted before authentication was enabled. A member that is catching up or partitioned
 * accepts any client until it applies that change. So each batch records whether authentication was enabled on its
 * origin member. If it was not and now is, the leader replaces the batch's client commands with no-ops, as
 * disk/space-guard.ts does.
 */
import { type Command, isChange } from '@leasehold/protocol'
import { NOOP } from './internal-commands.js'

export const AUTH_ENABLED = 'authentication was enabled while the request was in flight; nothing was executed'

/** Replaces client commands with no-ops, and keeps internal commands. */
export const dropClientCommands = (commands: readonly Command[]): readonly Command[] =>
  commands.map((command) => (isChange(command.op) ? NOOP : command))
