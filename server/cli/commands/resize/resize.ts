/** `leasehold cluster resize`: adds, promotes and removes members, one at a time, until the voters match a list. */

import { setTimeout as sleep } from 'node:timers/promises'
import { externalStoreOf, parseDuration } from '@leasehold/protocol'
import { parseCluster } from '../../../member/cluster-list.js'
import { formatAddress } from '../../../net/peers/index.js'
import type { ApiRequest, ApiResponse, HttpClient } from '../../api/http-client.js'
import { clientFlags, connect } from '../../flags/client.js'
import { CliError, command, EXIT, type Io } from '../../framework/command.js'
import { type ClusterBody, FORWARDED, memberPath, printMembers } from '../cluster.js'
import { allSteps, keptVoters, type Member, nextSteps, peerOf, type ResizeGoal, type ResizeStep } from './plan.js'

const RETRY_MS = 500
/** A member has not started or caught up yet, or the step was planned from an outdated member list. */
const RETRYABLE: ReadonlySet<unknown> = new Set(['MEMBERSHIP_CONFLICT', 'MEMBER_NOT_FOUND'])

const PROGRESS = {
  add: 'adding',
  replace: 'checking',
  promote: 'promoting',
  transfer: 'transferring leadership to',
  remove: 'removing',
} as const

const PLANNED = {
  add: 'add',
  replace: 'check',
  promote: 'promote',
  transfer: 'transfer leadership to',
  remove: 'remove',
} as const

export const resize = command({
  name: 'cluster resize',
  summary: 'add and remove members until the voters are exactly those listed',
  operands: [{ name: 'NAME=HOST:PORT,...', format: 'cluster' }],
  flags: {
    'remove-only': { type: 'boolean', help: 'remove unlisted members, but add none' },
    'dry-run': { type: 'boolean', help: 'print the steps, and change nothing' },
    yes: { type: 'boolean', help: 'do not ask before removing a voter; it asks only on a terminal' },
    wait: {
      type: 'string',
      format: 'duration',
      default: '1h',
      help: 'how long to wait for the cluster, and for new members to start and catch up',
    },
    ...clientFlags,
  },
  notes: [
    'Start new members with --bootstrap never and this list as --cluster. Stop removed members afterward.',
    'It adds one member at a time, then removes the unlisted ones.',
    'After an interrupt or a timeout (exit code 3), run it again to continue.',
  ],
  async run({ settings, operands: [list = ''], io }) {
    const voters = new Map(parseCluster(list).map(({ member, address }) => [member, formatAddress(address)]))
    const goal = { voters, removeOnly: settings['remove-only'] }
    const http = connect(settings, io)
    const response = settings['dry-run']
      ? await readCluster(http, goal)
      : await new Resizer(http, goal, io, settings.yes).run(parseDuration(settings.wait))
    for (const { id, peerUrl, voter } of response.body.members) {
      if (voter && voters.has(id) && peerUrl !== voters.get(id))
        io.err(`${id} is at ${peerUrl}, not ${voters.get(id)}: to move it, restart it with the new --cluster\n`)
    }
    if (!settings['dry-run']) return printMembers(response, settings.json, io)
    const steps = allSteps(response.body.members, goal)
    const rows = steps.map(({ kind, name }) => ({ action: PLANNED[kind].split(' ')[0], member: name }))
    io.out(settings.json ? `${JSON.stringify({ steps: rows })}\n` : stepsText(steps) || 'no changes\n')
  },
})

const stepsText = (steps: readonly ResizeStep[]): string =>
  steps
    .map((step) => `would ${PLANNED[step.kind]} ${step.name}${'address' in step ? ` at ${step.address}` : ''}\n`)
    .join('')

/** The cluster as a ready member sees it. Throws CliError if it cannot be resized to the goal. */
async function readCluster(http: HttpClient, goal: ResizeGoal): Promise<ApiResponse<ClusterBody>> {
  // A removed or partitioned member reports an outdated list. This moves the client to a member that is ready.
  await http.request({ method: 'GET', path: '/readyz' })
  const response = await http.request<ClusterBody>({ method: 'GET', path: '/v1/cluster' })
  const { members } = response.body
  const store = externalStoreOf(response.body)
  if (store !== null)
    throw new CliError(
      EXIT.rejected,
      `a cluster on ${store.name} needs no resize: start or stop members, which register themselves`,
    )
  if (goal.removeOnly && keptVoters(members, goal).length === 0)
    throw new CliError(EXIT.rejected, 'none of the listed members is a voter: correct the list, or omit --remove-only')
  return response
}

class Resizer {
  readonly #http: HttpClient
  readonly #goal: ResizeGoal
  readonly #io: Io
  /** What is being attempted. */
  #activity = ''
  /** Progress lines since the last completed step, so that retries print nothing new. */
  readonly #shown = new Set<string>()
  /** Listed members that were seen as voters. Adding one again would undo a later resize that removed it. */
  readonly #voted = new Set<string>()
  /** Undefined if voters are removed without asking. */
  readonly #readConsent: Io['readConsent']
  /** The voters whose removal the user has confirmed. */
  readonly #confirmed = new Set<string>()

  constructor(http: HttpClient, goal: ResizeGoal, io: Io, yes: boolean) {
    this.#readConsent = yes ? undefined : io.readConsent
    this.#http = http
    this.#goal = goal
    this.#io = io
  }

  /** Resolves with the final members. Throws CliError. */
  async run(waitMs: number): Promise<ApiResponse<ClusterBody>> {
    const { signal } = this.#io
    let deadlineMs = performance.now() + waitMs
    for (;;) {
      try {
        const response = await this.#readMembers()
        for (const { id } of keptVoters(response.body.members, this.#goal)) this.#voted.add(id)
        const steps = nextSteps(response.body.members, this.#goal)
        if (steps.length === 0) return response
        const askedMs = performance.now()
        if (await this.#confirmRemovals(response.body.members)) {
          // The members may have changed while the user was deciding.
          deadlineMs += performance.now() - askedMs
          continue
        }
        for (const step of steps) await this.#execute(step)
        this.#shown.clear()
      } catch (error) {
        if (!isRetryable(error)) throw error
        const status = `${this.#activity}: ${error.message}`
        this.#show(status)
        await sleep(RETRY_MS, undefined, { signal }).catch(() => {})
        if (signal.aborted || performance.now() >= deadlineMs)
          throw new CliError(
            EXIT.unavailable,
            `the resize is incomplete (${status}): run the command again to continue`,
          )
      }
    }
  }

  /**
   * Asks about the unlisted voters that are not confirmed yet, and returns whether it did. Throws if the user declines.
   */
  async #confirmRemovals(members: readonly Member[]): Promise<boolean> {
    const names = members
      .filter(({ id, voter }) => voter && !this.#goal.voters.has(id) && !this.#confirmed.has(id))
      .map(({ id }) => id)
    if (this.#readConsent === undefined || names.length === 0) return false
    const voters = `${names.length === 1 ? 'voter' : 'voters'} ${names.join(', ')}`
    this.#io.err(`${stepsText(allSteps(members, this.#goal))}Remove the ${voters}? [y/N] `)
    if (!(await this.#readConsent())) throw new CliError(EXIT.rejected, `canceled: the ${voters} will stay`)
    for (const name of names) this.#confirmed.add(name)
    return true
  }

  /** The members, confirmed by the leader unless none of the listed ones votes yet. */
  async #readMembers(): Promise<ApiResponse<ClusterBody>> {
    this.#activity = 'waiting for the cluster'
    const response = await readCluster(this.#http, this.#goal)
    const [kept] = keptVoters(response.body.members, this.#goal)
    if (kept === undefined) return response
    // Promoting a voter changes nothing, but only the leader answers it, and only between changes.
    return this.#http.request({ ...FORWARDED, ...toRequest({ kind: 'promote', name: kept.id, peer: peerOf(kept) }) })
  }

  async #execute(step: ResizeStep): Promise<void> {
    const { kind, name } = step
    if (kind === 'add' && this.#voted.has(name)) {
      const message = `${name} was removed during this resize, by another command`
      throw new CliError(EXIT.rejected, `${message}: check "leasehold cluster status", then resize again`)
    }
    this.#activity = `${PROGRESS[kind]} ${name}`
    this.#show(this.#activity)
    await this.#http.request({ ...FORWARDED, ...toRequest(step) })
  }

  #show(line: string): void {
    if (!this.#shown.has(line)) this.#io.err(`${line}\n`)
    this.#shown.add(line)
  }
}

function isRetryable(error: unknown): error is CliError {
  if (!(error instanceof CliError)) return false
  return error.exitCode === EXIT.unavailable || RETRYABLE.has(error.body?.code)
}

function toRequest(step: ResizeStep): ApiRequest {
  switch (step.kind) {
    case 'add':
      return { method: 'POST', path: '/v1/cluster/members', body: { id: step.name, peerUrl: step.address } }
    case 'replace':
      return { method: 'POST', path: `${memberPath(step.name)}/replace`, body: { peerUrl: step.address } }
    case 'promote':
      return { method: 'POST', path: `${memberPath(step.peer)}/promote` }
    case 'transfer':
      return { method: 'POST', path: '/v1/cluster/transfer', body: { to: step.name } }
    case 'remove':
      return { method: 'DELETE', path: memberPath(step.peer) }
  }
}
