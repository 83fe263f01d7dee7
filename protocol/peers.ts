/**
 * Peer IDs and the cluster configuration: voters, learners and their addresses. A configuration is replicated state, so
 * it is validated both when it is encoded and when it is decoded. A malformed one is rejected, never repaired.
 *
 * Encoding, on the wire and in a row: a flat array of (peer, address, roles), sorted by peer ID.
 */

import { FIRST_FORMAT } from './formats.js'
import { LIMITS } from './limits.js'
import { invalidArgument } from './protocol-error.js'
import { checkInteger, checkText, checkVisible } from './validate/checks.js'
import { checkName } from './validate/names.js'

/**
 * `memberId@directoryId`. A member with a wiped data directory is a new peer, so it does not vote or count toward a
 * quorum until a configuration includes it.
 */
export type PeerId = string

/** A quorum is a majority of `voters` and, during joint consensus, also of `outgoing`. All lists are sorted. */
export interface Configuration {
  readonly voters: readonly PeerId[]
  /** The previous voters during a membership change; otherwise empty. */
  readonly outgoing: readonly PeerId[]
  readonly learners: readonly PeerId[]
  /** HOST:PORT of exactly the peers in the three lists. */
  readonly addresses: Readonly<Record<PeerId, string>>
}

const ROLE = { voter: 1, outgoing: 2, learner: 4 } as const
const FIELDS_PER_PEER = 3

/** Validates a member ID: a name without `@`, which is the separator in peer IDs. */
export function checkMemberId(value: unknown, field = 'member'): string {
  const member = checkName(value, field)
  if (member.includes('@')) throw invalidArgument(`${field} must not contain '@'`)
  return member
}

export function peerIdOf(memberId: string, directoryId: string): PeerId {
  return `${memberId}@${directoryId}`
}

/** The member ID within a peer ID. */
export function memberOf(peer: PeerId): string {
  return peer.slice(0, peer.indexOf('@'))
}

export function checkPeerId(value: unknown, field = 'peer'): PeerId {
  const peer = checkVisible(value, field, LIMITS.peerBytesMax)
  const at = peer.indexOf('@')
  if (at <= 0 || at === peer.length - 1 || peer.includes('@', at + 1)) {
    throw invalidArgument(`${field} must be MEMBER@DIRECTORY, not ${JSON.stringify(peer)}`)
  }
  checkMemberId(memberOf(peer), field)
  return peer
}

/** All peers of a configuration, sorted and without duplicates. */
export function peersOf({ voters, outgoing, learners }: Omit<Configuration, 'addresses'>): readonly PeerId[] {
  return [...new Set([...voters, ...outgoing, ...learners])].sort()
}

/** Returns the configuration, or throws a ProtocolError that describes the violation. */
export function checkConfiguration(c: Configuration): Configuration {
  checkList(c.voters, 'voters', LIMITS.votersMax)
  checkList(c.outgoing, 'outgoing', LIMITS.votersMax)
  checkList(c.learners, 'learners', LIMITS.peersMax)
  if (c.voters.length === 0) throw invalidArgument('voters must not be empty')
  const members = c.voters.map(memberOf)
  if (new Set(members).size < members.length)
    throw invalidArgument('voters must not include two directories of one member')
  for (const peer of c.learners)
    if (c.voters.includes(peer)) throw invalidArgument(`${peer} cannot be both a voter and a learner`)
  const peers = peersOf(c)
  if (peers.length > LIMITS.peersMax)
    throw invalidArgument(`a configuration must have at most ${LIMITS.peersMax} peers`)
  for (const peer of peers) checkVisible(c.addresses[peer], `the address of ${peer}`, LIMITS.addressBytesMax)
  if (Object.keys(c.addresses).length > peers.length)
    throw invalidArgument('addresses must include only configured peers')
  return c
}

function checkList(peers: readonly PeerId[], field: string, countMax: number): void {
  if (peers.length > countMax) throw invalidArgument(`${field} must have at most ${countMax} peers`)
  let last = ''
  for (const peer of peers) {
    if (checkPeerId(peer, field) <= last) throw invalidArgument(`${field} must be sorted and unique`)
    last = peer
  }
}

/** Encodes a configuration. Throws ProtocolError if it is malformed. */
export function configurationFields(c: Configuration): readonly (string | number)[] {
  checkConfiguration(c)
  return peersOf(c).flatMap((peer) => [peer, c.addresses[peer]!, rolesOf(c, peer)])
}

function rolesOf(c: Configuration, peer: PeerId): number {
  return (
    (c.voters.includes(peer) ? ROLE.voter : 0) +
    (c.outgoing.includes(peer) ? ROLE.outgoing : 0) +
    (c.learners.includes(peer) ? ROLE.learner : 0)
  )
}

/** Decodes the configuration that starts at index `from`. Throws ProtocolError. */
export function configurationOfFields(fields: readonly unknown[], from = 0): Configuration {
  if ((fields.length - from) % FIELDS_PER_PEER !== 0)
    throw invalidArgument('a configuration takes three fields per peer')
  const found = { voters: [] as PeerId[], outgoing: [] as PeerId[], learners: [] as PeerId[] }
  const addresses: Record<PeerId, string> = {}
  let last = ''
  for (let at = from; at < fields.length; at += FIELDS_PER_PEER) {
    const peer = checkText(fields[at], 'peer')
    if (peer <= last) throw invalidArgument('the peers of a configuration must be sorted and unique')
    last = peer
    addresses[peer] = checkText(fields[at + 1], 'address')
    const roles = checkInteger(fields[at + 2], 'roles', 1, ROLE.voter + ROLE.outgoing + ROLE.learner)
    if (roles & ROLE.voter) found.voters.push(peer)
    if (roles & ROLE.outgoing) found.outgoing.push(peer)
    if (roles & ROLE.learner) found.learners.push(peer)
  }
  return checkConfiguration({ ...found, addresses })
}

/** Validates an encoded format number, which must be above the first format because that one is never written. */
export function checkLaterFormat(value: unknown, field = 'formatMax'): number {
  return checkInteger(value, field, FIRST_FORMAT + 1, Number.MAX_SAFE_INTEGER)
}
