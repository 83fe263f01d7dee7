/** `leasehold cluster ...`: who the members are, and changes of them. The leader makes changes; any member may be asked. */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseMember } from '../../member/cluster-list.js'
import type { Answer, HttpClient, Query } from '../api/http-client.js'
import { clientFlags, connect } from '../flags/client.js'
import { CliError, type Command, command, EXIT, type Io } from '../framework/command.js'
import { readDuration } from '../framework/value-parsers.js'
import { table } from '../io/output.js'

export interface ClusterBody {
  readonly clusterId: string
  readonly leader: string | null
  readonly term: number
  readonly commitIndex: number
  readonly clusterMs: number
  readonly version: string
  readonly format: number
  readonly members: readonly {
    readonly id: string
    readonly role: string
    readonly url: string | null
    readonly peerUrl: string | null
    readonly voter: boolean
    readonly appliedIndex: number | null
    readonly directoryId: string
    readonly reached: boolean | null
    /** Older members do not tell. */
    readonly format?: number | null
  }[]
}

/** A change goes through two majorities, and may wait for a leader to be ready for it. */
const CHANGE_MS = 15_000
const NAME = { name: 'NAME', format: 'peer' } as const
const AFTER = 'Any member may be asked: it forwards the change to the leader.'
/** A redirect to the leader is of no use if all members share one address. Older servers ignore the header and redirect. */
const FORWARDED = { waitMs: CHANGE_MS, headers: { 'leasehold-forward': 'true' } } as const
const REPLACE_POLL_MS = 500

/** Null where a member cannot tell: that is one that has just begun. */
const STATES = { true: 'answers', false: 'NO ANSWER', null: '-' } as const

/** One line a member. */
export function membersTable({ members }: ClusterBody, color: boolean): string {
  const rows = members.map((member) => [
    member.id,
    member.role,
    STATES[`${member.reached}`],
    member.voter ? 'voter' : 'learner',
    member.url ?? '-',
    member.peerUrl ?? '-',
    member.appliedIndex === null ? '-' : String(member.appliedIndex),
    member.directoryId,
    String(member.format ?? '-'),
  ])
  return table(['MEMBER', 'ROLE', 'STATE', 'VOTES', 'URL', 'PEERS', 'APPLIED', 'DIRECTORY', 'FORMAT'], rows, color)
}

function told({ body, text }: Answer<ClusterBody>, json: boolean, io: Io): number {
  io.out(json ? `${text.trimEnd()}\n` : membersTable(body, io.color))
  return EXIT.done
}

/** A command that asks for one change and shows the members as they are then. */
function change(
  name: string,
  summary: string,
  operand: Command['operands'][number],
  notes: readonly string[],
  query: (operand: string) => Query,
): Command {
  return command({
    name: `cluster ${name}`,
    summary,
    operands: [operand],
    flags: clientFlags,
    notes: [...notes, AFTER],
    async run({ settings, operands: [first = ''], io }) {
      const http = connect(settings, io)
      return told(await http.ask<ClusterBody>({ ...FORWARDED, ...query(first) }), settings.json, io)
    },
  })
}

const status = command({
  name: 'cluster status',
  summary: 'show the members of the cluster',
  operands: [],
  flags: clientFlags,
  notes: [
    'As the member that is asked knows it. How far the others are is what they told it last, about once a second.',
  ],
  async run({ settings, io }) {
    const http = connect(settings, io)
    return told(await http.ask<ClusterBody>({ method: 'GET', path: '/v1/cluster' }), settings.json, io)
  },
})

const path = (name: string) => `/v1/cluster/members/${encodeURIComponent(name)}`

const replace = command({
  name: 'cluster replace',
  summary: 'replace a member whose directory was lost',
  operands: [{ name: 'NAME', format: 'memberId' }],
  flags: {
    at: {
      type: 'string',
      format: 'address',
      value: 'HOST:PORT',
      help: "the new directory's peer address (default: the member's current one)",
    },
    wait: {
      type: 'string',
      format: 'duration',
      value: 'DURATION',
      default: '1h',
      help: 'how long to wait for it to catch up',
    },
    ...clientFlags,
  },
  notes: [
    'Start it first under its old name, with an empty directory and --bootstrap never.',
    'Adds the new directory as a learner, reports progress on stderr, and gives it the old vote once it has caught up.',
    'If it is interrupted or --wait runs out (exit code 3), run it again: it continues.',
    AFTER,
  ],
  async run({ settings, operands: [name = ''], io }) {
    const http = connect(settings, io)
    const body = settings.at === undefined ? {} : { peerUrl: settings.at }
    const query = { ...FORWARDED, method: 'POST', path: `${path(name)}/replace`, body } as const
    const deadlineMs = performance.now() + readDuration(settings.wait)
    for (let shown: string | null = null; ; ) {
      const answer = await replaceStep(http, query)
      const pending = answer === null ? 'the outcome of the last step is unknown' : answer.body.pending
      if (answer !== null && pending === undefined) {
        if (shown === null) io.err(`${name} is up to date: the directory at its address needs no further step\n`)
        return told(answer, settings.json, io)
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

/** Null if the leader changed or stopped during the step, which is safe to repeat. */
async function replaceStep(http: HttpClient, query: Query): Promise<Answer<ClusterBody & { pending?: string }> | null> {
  try {
    return await http.ask(query)
  } catch (error) {
    const { code } = ((error as CliError).body ?? {}) as { readonly code?: string }
    if (code === 'OUTCOME_UNKNOWN' || code === 'SHUTTING_DOWN') return null
    if (code === 'ROUTE_NOT_FOUND') {
      const help = 'the server is too old for cluster replace: use cluster add, then cluster promote NAME@DIRECTORY'
      throw new CliError(EXIT.refused, help, (error as CliError).body)
    }
    throw error
  }
}

export const clusterCommands: readonly Command[] = [
  status,
  change(
    'add',
    'add a member, which learns until it is promoted',
    { name: 'NAME=HOST:PORT', format: 'member' },
    [
      'Start it first, with an empty directory, --bootstrap never, and a --cluster that lists it beside the others.',
      'For a member whose directory was lost, use cluster replace.',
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
  change(
    'promote',
    'make a learner a voter',
    NAME,
    ['In the place of an older directory of the same member, where there is one. Refused until it has caught up.'],
    (name) => ({ method: 'POST', path: `${path(name)}/promote` }),
  ),
  replace,
  change(
    'remove',
    'remove a member',
    NAME,
    ['Refused where no majority of the remaining voters answers. Stop its process afterwards.'],
    (name) => ({ method: 'DELETE', path: path(name) }),
  ),
  change('transfer', 'hand leadership to another member', NAME, [], (name) => ({
    method: 'POST',
    path: '/v1/cluster/transfer',
    body: { to: name },
  })),
]
