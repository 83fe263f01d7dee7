/** `leasehold recover`: salvages a damaged data directory, so that a server can start from the data that remains. */

import { newId } from '../../member/new-identity.js'
import type { Recovery } from '../../member/recover-directory.js'
import { foundingAddress, foundingFaults, foundingFlag, memberFlags } from '../flags/member.js'
import { CliError, command, EXIT, type Io } from '../framework/command.js'

/** State machine tables whose rows do not depend on any other table. */
const STANDALONE = ['meta', 'leases', 'configuration', 'accesskeys', 'roles']

export const recover = command({
  name: 'recover',
  summary: 'salvage a damaged data directory',
  operands: [],
  flags: {
    ...memberFlags({
      name: 'member name that the server was started with',
      data: 'the damaged data directory',
    }),
    ...foundingFlag,
    'accept-loss': { type: 'boolean', help: 'confirm that data in the damaged files may be lost (required)' },
    json: { type: 'boolean', help: 'print the report as JSON' },
  },
  faults: foundingFaults,
  notes: [
    'Prefer restoring a backup if you have one. Stop the server first.',
    'The damaged files are kept in a subdirectory. The report lists what was lost.',
    'Fencing tokens resume far above any that was ever granted, so earlier holders are fenced off.',
  ],
  async run({ settings, io }) {
    if (!settings['accept-loss']) {
      throw new CliError(
        EXIT.usage,
        '--accept-loss is required: data that cannot be read from the damaged files will be lost',
      )
    }
    const { StorageError } = await import('../../storage/index.js')
    const { recoverDirectory } = await import('../../member/recover-directory.js')
    const { Machine } = await import('../../machine/index.js')
    try {
      const recovery = await recoverDirectory(settings.data, {
        memberId: settings.name,
        directoryId: newId(),
        wallMs: Date.now(),
        machine: () => new Machine(),
        standalone: STANDALONE,
        peerAddress: foundingAddress(settings),
      })
      print(recovery, settings.json, io)
    } catch (error) {
      if (error instanceof StorageError) throw new CliError(EXIT.refused, `${settings.data}: ${error.message}`)
      throw error
    }
  },
})

function print({ report, damagedPath }: Recovery, json: boolean, io: Io): void {
  if (json) {
    io.out(`${JSON.stringify({ ...report, damagedPath })}\n`)
    return
  }
  if (report === null) io.out('Finished an earlier recovery that was interrupted.\n')
  else {
    const { stateRows, logEntries, auditFirst, auditLast } = report.kept
    const audit = auditFirst > auditLast ? 'no history' : `the history from event ${auditFirst} to ${auditLast}`
    const lost = report.lost.length === 0 ? ['Nothing: the damaged data was no longer needed.'] : report.lost
    io.out(`Lost:\n${lost.map((line) => `  ${line}\n`).join('')}`)
    io.out(`Kept: ${stateRows} rows of state, ${logEntries} log entries after them, ${audit}.\n`)
    io.out(`Fencing tokens resume at ${report.tokenFloor}.\n`)
  }
  io.out(`The damaged files are in ${damagedPath}. The server can be started.\n`)
}
