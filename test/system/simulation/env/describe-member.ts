/** Describes a member's state for failure reports. */
import type { Member } from './member.js'

function describeMember({ name, host, process, startError, log, disk }: Member): string {
  if (process === null) return `${name} is down: ${startError ?? 'killed'}`
  if (host === null || log === null) return `${name} is starting`
  const { term, role, leader, commitIndex, lastIndex, peers } = log.status
  const { ready, inFlight, status } = host.replica
  const matches = peers.map(({ peer, match, active }) => `${peer} ${match} ${active}`).join(', ')
  const disks = disk.hanging ? ', its disk hangs' : ''
  return `${name} ${ready ? 'ready' : 'not ready'}, ${role} of ${leader} in ${term}, applied ${status.appliedIndex}, committed ${commitIndex}, last ${lastIndex}, ${inFlight} in flight, peers: ${matches}${disks}`
}

/** One indented line for each member. */
export const describeMembers = (members: readonly Member[]): string =>
  members.map((member) => `\n  ${describeMember(member)}`).join('')
