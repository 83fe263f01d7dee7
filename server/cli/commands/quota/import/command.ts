/** The definition of `leasehold quota import`. */
import { parseDuration } from '@leasehold/protocol'
import { clientFlags, connect } from '../../../flags/client.js'
import { command } from '../../../framework/command.js'

export const importCommand = command({
  name: 'quota import',
  summary: 'assign plans and anchors to many keys from a CSV file',
  operands: [
    { name: 'NAME', format: 'name' },
    { name: 'FILE', format: 'path' },
  ],
  flags: {
    'dry-run': { type: 'boolean', help: 'check the file and list the changes, without making them' },
    'retry-for': {
      type: 'string',
      format: 'duration',
      default: '1m',
      help: 'how long to retry a change while the cluster is unavailable or overloaded',
    },
    ...clientFlags,
    json: { type: 'boolean', help: 'print the changes as JSON' },
  },
  notes: [
    'FILE, or - for standard input, has a header with the columns key, and plan or anchor. Other columns are ignored.',
    'An empty cell leaves a value unchanged, and (none) removes it. Keys that the file omits are unchanged.',
    'It removes one leading apostrophe from each cell, to read the output of "quota assignments --csv".',
    'The columns pending_plan and pending_at schedule a plan for the renewal, or assign it now if that time has passed.',
    'If any row is invalid, it changes nothing and exits 2. An interrupted import can be run again.',
    'It needs quota:read and quota:assign, and 1 GiB of memory for a million rows.',
  ],
  async run({ settings, operands: [name = '', path = ''], io }) {
    const { importFile } = await import('./import.js')
    const retryForMs = parseDuration(settings['retry-for'], 'retry-for')
    const http = connect(settings, io, { keepAlive: true })
    try {
      await importFile(http, { name, path, dryRun: settings['dry-run'], json: settings.json, retryForMs }, io)
    } finally {
      http.close()
    }
  },
})
