/**
 * A member that catches up, or was cut off, lets anybody in until it hears that access is on. So each batch says whether access was on where it
 * gathered. Of one that does not, the leader puts a beat in the place of each client's command, as disk/space-guard.ts does: nothing of it is executed.
 */
import { type Command, isChange } from '@leasehold/protocol'
import { BEAT } from './internal-commands.js'

export const SWITCHED_OVER = 'access was switched on while the request was on its way; nothing was executed'

/** What the member asked for itself stays. */
export const withoutClients = (commands: readonly Command[]): readonly Command[] =>
  commands.map((command) => (isChange(command.op) ? BEAT : command))
