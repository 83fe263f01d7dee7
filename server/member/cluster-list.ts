/** Parses member lists as given on the command line: `n1=HOST:PORT,n2=HOST:PORT`. Pure. */
import { checkMemberId, LIMITS } from '@leasehold/protocol'
import { type Address, formatAddress, parseAddress } from '../net/peers/index.js'

export interface ListedMember {
  readonly member: string
  readonly address: Address
}

/** Parses one `NAME=HOST:PORT`. Throws an Error whose message reads on from the name of the flag. */
export function parseMember(text: string): ListedMember {
  const at = text.indexOf('=')
  if (at < 1) throw new Error(`expects NAME=HOST:PORT, such as n1=127.0.0.1:7421, got "${text}"`)
  const member = checkMemberId(text.slice(0, at), `"${text.slice(0, at)}"`)
  const address = parseAddress(text.slice(at + 1))
  if (address.port === 0) throw new Error(`needs a port other than 0 for ${member}: other members must connect to it`)
  return { member, address }
}

/** Returns the members sorted by name. Throws an Error whose message reads on from the name of the flag. */
export function parseCluster(text: string): readonly ListedMember[] {
  const listed = text.split(',').map(parseMember)
  if (listed.length > LIMITS.votersMax)
    throw new Error(`lists ${listed.length} members; at most ${LIMITS.votersMax} vote`)
  const findDuplicate = (values: readonly string[]) => values.find((value, at) => values.indexOf(value) < at)
  const name = findDuplicate(listed.map(({ member }) => member))
  if (name !== undefined) throw new Error(`lists ${name} twice`)
  const address = findDuplicate(listed.map((one) => formatAddress(one.address)))
  if (address !== undefined) throw new Error(`lists ${address} twice`)
  return [...listed].sort((a, b) => (a.member < b.member ? -1 : 1))
}
