/** Asks the cluster whether a grant still exists, without renewing it. */
import type { Lease } from '@leasehold/client'
import type { CommandClient } from '@leasehold/client/internals'

/** Throws if there is no reply in time. Only a shared lease is read by token, which members up to 0.2.0 reject. */
export async function isGranted(
  client: CommandClient,
  { name, token, slots }: Lease,
  timeoutMs: number,
): Promise<boolean> {
  const seen = await client.get(name, { token: slots > 1 ? token : undefined, timeout: timeoutMs })
  return seen?.token === token
}
