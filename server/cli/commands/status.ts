/** `leasehold status`: shows a server's readiness and its view of the cluster. */

import { BACKUP_RECORD_FORMAT } from '@leasehold/protocol'
import type { EtcdStatus } from '../../log/index.js'
import { clientFlags, connect } from '../flags/client.js'
import { command, EXIT } from '../framework/command.js'
import { formatDuration, formatPairs, formatTimeAndAge, jsonLine } from '../io/output.js'
import { type ClusterBody, membersTable } from './cluster.js'

export const status = command({
  name: 'status',
  summary: "show the server's readiness, leader, term, engine and members",
  operands: [],
  flags: clientFlags,
  notes: ['Exits 3 if the server is unreachable or not ready.'],
  async run({ settings, io }) {
    const http = connect(settings, io)
    const ready = await http.request({ method: 'GET', path: '/readyz', expect: [503] })
    const response = await http.request<ClusterBody>({ method: 'GET', path: '/v1/cluster' })
    const { body } = response
    const summary = [
      ['ready', ready.status === 200 ? 'yes' : 'no'],
      ['cluster', body.displayName ? `${body.displayName} (${body.clusterId})` : body.clusterId],
      ['leader', body.leader ?? 'none'],
      ['term', String(body.term)],
      ['commit index', String(body.commitIndex)],
      ['cluster time', formatDuration(body.clusterMs)],
      ['version', body.version],
      ['format', formatSummary(body)],
      ['last backup', backupSummary(body)],
      ['engine', body.engine ?? 'raft'],
      ...(body.etcd === undefined ? [] : etcdSummary(body.etcd)),
    ] as const
    io.out(settings.json ? jsonLine(response) : `${formatPairs(summary, io.color)}\n${membersTable(body, io.color)}`)
    return ready.status === 200 ? EXIT.ok : EXIT.unavailable
  },
})

function formatSummary({ format, members }: ClusterBody): string {
  const holders = members.filter((member) => member.holdsFormat && member.format! <= format)
  if (holders.length === 0) return String(format)
  const late = holders.filter((member) => member.format! < format)
  const names = (late.length > 0 ? late : holders).map(({ id }) => id).join(', ')
  return late.length > 0
    ? `${format} (already above the --hold-format of ${names}; no rollback is possible)`
    : `${format} (held by --hold-format on ${names})`
}

function backupSummary({ backup }: ClusterBody): string {
  if (!backup) return `not recorded before format ${BACKUP_RECORD_FORMAT}`
  const { takenAtMs, ageMs } = backup
  return takenAtMs === null ? `none in ${formatDuration(ageMs)}` : formatTimeAndAge(takenAtMs, ageMs)
}

const mib = (bytes: number): string => `${Math.round(bytes / 1_048_576)} MiB`

function etcdSummary({ endpoint, prefix, problem, usedBytes, quotaBytes }: EtcdStatus): (readonly [string, string])[] {
  const space =
    usedBytes === null
      ? 'unknown'
      : `${mib(usedBytes)} of ${mib(quotaBytes)} (${Math.floor((100 * usedBytes) / quotaBytes)}%)`
  return [
    ['etcd endpoint', endpoint],
    ['etcd prefix', prefix],
    ['etcd space', space],
    ['etcd problem', problem ?? 'none'],
  ]
}
