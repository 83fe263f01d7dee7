/** `leasehold cluster ...`: show and change membership. Any member accepts a change and forwards it to the leader. */

import { setTimeout as sleep } from 'node:timers/promises'
import { externalStoreOf, parseDuration } from '@leasehold/protocol'
import { parseMember } from '../../member/cluster-list.js'
import type { Body } from '../api/bodies.js'
import type { ApiRequest, ApiResponse, HttpClient } from '../api/http-client.js'
import { clientFlags, connect } from '../flags/client.js'
import { CliError, type Command, command, EXIT, type Io } from '../framework/command.js'
import { jsonLine, table } from '../io/output.js'

export type ClusterBody = Body<'Cluster'>

/** Extra timeout for a membership change, which needs two commits and may wait for the leader to be ready. */
const CHANGE_TIMEOUT_MS = 15_000
const NAME = { name: 'NAME', format: 'peer' } as const
/** Asks the member to forward the request, because a redirect to the leader fails if all members share one address. */
export const FORWARDED = { waitMs: CHANGE_TIMEOUT_MS, headers: { 'leasehold-forward': 'true' } } as const
const PEER_NOTE = 'If the member has two directories, write NAME@DIRECTORY, with the ID from "cluster status".'
const REPLACE_POLL_MS = 500

/** Text for `reached`, which is null if the responding member has just started and does not know yet. */
const STATES = { true: 'answers', false: 'NO ANSWER', null: '-' } as const

export function membersTable(cluster: ClusterBody, color: boolean): string {
  const onRaft = (cell: string): string[] => (externalStoreOf(cluster) === null ? [cell] : [])
  const rows = cluster.members.map((member) => [
    member.id,
    member.role,
    STATES[`${member.reached}`],
    ...onRaft(member.voter ? 'voter' : 'learner'),
    member.url ?? '-',
    member.peerUrl ?? '-',
    member.appliedIndex === null ? '-' : String(member.appliedIndex),
    member.directoryId,
    `${member.format ?? '-'}${member.holdsFormat ? ' (held)' : ''}`,
  ])
  return table(
    ['MEMBER', 'ROLE', 'STATE', ...onRaft('VOTES'), 'URL', 'PEERS', 'APPLIED', 'DIRECTORY', 'FORMAT'],
    rows,
    color,
  )
}

export function printMembers(response: ApiResponse<ClusterBody>, json: boolean, io: Io): void {
  io.out(json ? jsonLine(response) : membersTable(response.body, io.color))
}

/** Defines a command that requests one change and prints the resulting members. */
function changeCommand(
  name: string,
  summary: string,
  operand: Command['operands'][number],
  notes: readonly string[],
  query: (operand: string) => ApiRequest,
): Command {
  return command({
    name: `cluster ${name}`,
    summary,
    operands: [operand],
    flags: clientFlags,
    notes,
    async run({ settings, operands: [first = ''], io }) {
      const http = connect(settings, io)
      return printMembers(await http.request<ClusterBody>({ ...FORWARDED, ...query(first) }), settings.json, io)
    },
  })
}

const status = command({
  name: 'cluster status',
  summary: "show the cluster's members",
  operands: [],
  flags: clientFlags,
  notes: ['This is the view of the member that responds. Applied indexes can be a second old.'],
  async run({ settings, io }) {
    const http = connect(settings, io)
    return printMembers(await http.request<ClusterBody>({ method: 'GET', path: '/v1/cluster' }), settings.json, io)
  },
})

export const memberPath = (name: string): string => `/v1/cluster/members/${encodeURIComponent(name)}`

const replace = command({
  name: 'cluster replace',
  summary: 'replace a member whose data directory was lost',
  operands: [{ name: 'NAME', format: 'memberId' }],
  flags: {
    at: {
      type: 'string',
      format: 'address',
      help: "peer address of the replacement (default: the member's current address)",
    },
    wait: {
      type: 'string',
      format: 'duration',
      default: '1h',
      help: 'how long to wait for the replacement to catch up',
    },
    ...clientFlags,
  },
  notes: [
    'First start the replacement under the old name, with an empty directory and --bootstrap never.',
    'It joins as a learner, and takes over the old vote once it has caught up.',
    'After an interrupt or a timeout (exit code 3), run it again to continue.',
  ],
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const body = settings.at === undefined ? {} : { peerUrl: settings.at }
    const query = { ...FORWARDED, method: 'POST', path: `${memberPath(name)}/replace`, body } as const
    const deadlineMs = performance.now() + parseDuration(settings.wait)
    for (let shown: string | null = null; ;) {
      const response = await replaceStep(http, query)
      const pending = response === null ? 'the outcome of the last step is unknown' : response.body.pending
      if (response !== null && pending === undefined) {
        if (shown === null) io.err(`${name} is up to date: the directory at its address needs no further step\n`)
        return printMembers(response, settings.json, io)
      }
      if (pending !== shown) io.err(`replacing ${name}: ${pending}\n`)
      shown = pending ?? null
      await sleep(REPLACE_POLL_MS, undefined, { signal: io.signal }).catch(() => {})
      if (io.signal.aborted || performance.now() >= deadlineMs)
        throw new CliError(
          EXIT.unavailable,
          `${name} is not replaced yet (${pending}): run the command again to continue`,
        )
    }
  },
})

/** Returns null if the leader changed or stopped during the step. The step is safe to repeat. */
async function replaceStep(
  http: HttpClient,
  query: ApiRequest,
): Promise<ApiResponse<ClusterBody & { pending?: string }> | null> {
  try {
    return await http.request(query)
  } catch (error) {
    const code = (error as CliError).body?.code
    if (code === 'OUTCOME_UNKNOWN' || code === 'SHUTTING_DOWN') return null
    throw error
  }
}

export const clusterCommands: readonly Command[] = [
  status,
  changeCommand(
    'add',
    'add a member as a learner (non-voting until promoted)',
    { name: 'NAME=HOST:PORT', format: 'member' },
    [
      "HOST:PORT is the new member's peer address.",
      'Start it first, with an empty directory, --bootstrap never, and a --cluster that lists it along with the others.',
      'For a member whose directory was lost, use "cluster replace".',
    ],
    (operand) => {
      const { member } = parseMember(operand)
      return {
        method: 'POST',
        path: '/v1/cluster/members',
        body: { id: member, peerUrl: operand.slice(operand.indexOf('=') + 1) },
      }
    },
  ),
  changeCommand(
    'promote',
    'promote a learner to voter',
    NAME,
    [
      'Rejected until the learner has caught up. It replaces an older directory of the same member, if there is one.',
      PEER_NOTE,
    ],
    (name) => ({ method: 'POST', path: `${memberPath(name)}/promote` }),
  ),
  replace,
  changeCommand(
    'remove',
    'remove a member',
    NAME,
    [
      'Rejected unless a majority of the remaining voters is reachable. Stop the member afterward.',
      'On etcd or PostgreSQL, stop the member first.',
      PEER_NOTE,
    ],
    (name) => ({ method: 'DELETE', path: memberPath(name) }),
  ),
  changeCommand('transfer', 'transfer leadership to another voter', NAME, [], (name) => ({
    method: 'POST',
    path: '/v1/cluster/transfer',
    body: { to: name },
  })),
]
