/** `leasehold recover quorum`: bootstraps a new cluster from one surviving member after permanent loss of quorum. */

import { newIdentity } from '../../member/new-identity.js'
import { foundingAddress, foundingFaults, foundingFlag, memberFlags } from '../flags/member.js'
import { CliError, command, EXIT, UsageError } from '../framework/command.js'

export const recoverQuorum = command({
  name: 'recover quorum',
  summary: 'create a new cluster from one surviving member after losing quorum',
  operands: [],
  flags: {
    ...memberFlags({
      name: 'member name that the surviving server was started with',
      data: 'the surviving data directory; it is only read',
    }),
    into: {
      type: 'string',
      format: 'path',
      value: 'DIRECTORY',
      help: 'data directory to create; must be empty or absent (required)',
    },
    ...foundingFlag,
    'accept-loss': {
      type: 'boolean',
      help: 'confirm that writes known only to the other members are lost (required)',
    },
    json: { type: 'boolean', help: 'print the report as JSON' },
  },
  faults: foundingFaults,
  notes: [
    'Use this only if a majority is permanently gone. If those members can return, wait for them: then nothing is lost.',
    'Stop all servers first, and never start the old members again.',
    'The new cluster has its own ID and one member. The report lists what may be lost.',
    'Fencing tokens resume far above any that the old cluster can have granted, so earlier holders are fenced off.',
  ],
  async run({ settings, io }) {
    const { name, data, into } = settings
    const missing = [
      ...(into === undefined ? ['--into is required'] : []),
      ...(settings['accept-loss']
        ? []
        : ['--accept-loss is required: writes known only to the other members will be lost']),
    ]
    if (into === undefined || missing.length > 0) throw new UsageError(missing)
    const { recoverLostQuorum, StorageError } = await import('../../storage/index.js')
    const { LevelDisk } = await import('../../leveldb/disk.js')
    const { Machine } = await import('../../machine/index.js')
    const identity = newIdentity(name)
    try {
      const { lost, tokenFloor } = await recoverLostQuorum(new LevelDisk(data), new LevelDisk(into), {
        identity,
        wallMs: Date.now(),
        machine: () => new Machine(),
        peerAddress: foundingAddress(settings),
      })
      if (settings.json) io.out(`${JSON.stringify({ ...identity, tokenFloor, lost })}\n`)
      else {
        io.out(lost.map((line) => `${line}\n`).join(''))
        io.out(`${into} is the directory of ${name}, the only member of the new cluster ${identity.clusterId}.\n`)
        io.out(`Fencing tokens resume at ${tokenFloor}. The server can be started.\n`)
      }
    } catch (error) {
      if (error instanceof StorageError) throw new CliError(EXIT.refused, `${data} into ${into}: ${error.message}`)
      throw error
    }
  },
})
