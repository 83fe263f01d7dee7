/**
 * Chooses the next step of `cluster resize`. Pure. All progress is in the cluster's configuration, so a resize can be
 * interrupted at any point. Members are added before any is removed, so the voters never drop below both sizes.
 */
import type { ClusterBody } from '../cluster.js'

export type Member = Pick<ClusterBody['members'][number], 'id' | 'role' | 'voter' | 'directoryId' | 'reached'>

export interface ResizeGoal {
  /** Peer addresses by member name. */
  readonly voters: ReadonlyMap<string, string>
  readonly removeOnly: boolean
}

export type ResizeStep =
  /** `replace` adds the directory that is now at the address of a learner that may have lost its own. */
  | { readonly kind: 'add' | 'replace'; readonly name: string; readonly address: string }
  | { readonly kind: 'promote' | 'remove'; readonly name: string; readonly peer: string }
  | { readonly kind: 'transfer'; readonly name: string }

export const peerOf = ({ id, directoryId }: Member): string => `${id}@${directoryId}`

/** The voters that the goal keeps. */
export function keptVoters(members: readonly Member[], goal: ResizeGoal): readonly Member[] {
  return members.filter(({ id, voter }) => voter && goal.voters.has(id))
}

/** The steps to take before looking at the members again; none if the goal is reached. */
export function nextSteps(members: readonly Member[], goal: ResizeGoal): readonly ResizeStep[] {
  const kept = keptVoters(members, goal)
  const missing = [...goal.voters].find(([name]) => !kept.some(({ id }) => id === name))
  if (missing !== undefined && !goal.removeOnly) {
    const [name, address] = missing
    const learner = members.find(({ id }) => id === name)
    if (learner === undefined) return [{ kind: 'add', name, address }]
    const promote = { kind: 'promote', name, peer: peerOf(learner) } as const
    return learner.reached === true ? [promote] : [{ kind: 'replace', name, address }, promote]
  }
  const [surplus] = members.filter(({ id }) => !goal.voters.has(id)).sort((a, b) => removalRank(a) - removalRank(b))
  if (surplus === undefined) return []
  // A transfer pauses writes for less time than the election that follows a leader's removal.
  const successor = surplus.role === 'leader' ? kept.find(({ reached }) => reached === true) : undefined
  if (successor !== undefined) return [{ kind: 'transfer', name: successor.id }]
  return [{ kind: 'remove', name: surplus.id, peer: peerOf(surplus) }]
}

/** All steps to the goal, if each succeeds and nothing else changes. */
export function allSteps(members: readonly Member[], goal: ResizeGoal): readonly ResizeStep[] {
  const steps = nextSteps(members, goal)
  return steps.length === 0 ? [] : [...steps, ...allSteps(steps.reduce(membersAfter, members), goal)]
}

function membersAfter(members: readonly Member[], step: ResizeStep): readonly Member[] {
  const isTarget = ({ id }: Member): boolean => id === step.name
  switch (step.kind) {
    case 'add':
      return [...members, { id: step.name, role: 'learner', voter: false, directoryId: '', reached: true }]
    case 'replace':
      return members
    case 'promote':
      return members.map((one) => (peerOf(one) === step.peer ? { ...one, voter: true, reached: true } : one))
    case 'transfer':
      return members.map((one) => ({ ...one, role: isTarget(one) ? 'leader' : 'follower' }))
    case 'remove':
      return members.filter((one) => peerOf(one) !== step.peer)
  }
}

/** Members that the majority needs least are removed first. */
function removalRank({ voter, reached, role }: Member): number {
  if (!voter) return 0
  if (role === 'leader') return 3
  return reached === true ? 2 : 1
}
