/** `leasehold apply` and `leasehold export`: quotas, pools and roles as a file. Start at `apply.ts`. */
import { clientFlags, connect } from '../../flags/client.js'
import { command } from '../../framework/command.js'
import { unbilledFlag } from '../quota/billing.js'

export const apply = command({
  name: 'apply',
  summary: 'create or update the quotas, pools and roles that YAML or JSON files define',
  operands: [{ name: 'FILE', format: 'path', many: true }],
  flags: {
    'dry-run': { type: 'boolean', help: 'print the differences, and change nothing' },
    check: { type: 'boolean', help: 'like --dry-run, but exit 1 if there are differences' },
    prune: {
      type: 'string',
      many: true,
      format: 'scope',
      value: 'NAME',
      help: 'also delete this name and those under NAME/ if the files lack them, but only in the sections that the files have',
    },
    strict: {
      type: 'boolean',
      help: 'refuse even a stated change if keys would lose their assigned plan, or a quota with allowances would be deleted or no longer be per-key',
    },
    ...unbilledFlag,
    ...clientFlags,
    json: { type: 'boolean', help: 'print the changes, or the problems, as JSON' },
  },
  // Otherwise `apply FILE | head` would stop part-way, and exit 0.
  needsWholeOutput: true,
  notes: [
    'FILE may be a directory of .yaml, .yml and .json files, or - for standard input.',
    'Omitted fields are reset to their defaults. A file is refused if that would stop billing, or turn off per-key.',
    '--prune NAME/ covers only the names under it, and NAME* every name that starts with NAME.',
    '--prune keeps the usage, assigned plans and anchors of a quota, as "quota delete" does.',
    'If any file has a problem, it changes nothing and exits 2.',
  ],
  async run({ settings, operands, io }) {
    const { applyFiles } = await import('./apply.js')
    const http = connect(settings, io, { keepAlive: true })
    return applyFiles(http, operands, settings, io).finally(() => http.close())
  },
})

export const exportConfig = command({
  name: 'export',
  summary: 'print the quotas, pools and roles as a file for "leasehold apply"',
  operands: [],
  flags: {
    prefix: {
      type: 'string',
      format: 'scope',
      value: 'NAME',
      help: 'export only this name and those under NAME/; also takes NAME/ and NAME*, as --prune does',
    },
    only: {
      type: 'string',
      many: true,
      choices: ['quotas', 'pools', 'roles'],
      value: 'SECTION',
      help: 'export only this section',
    },
    ...clientFlags,
    json: { type: 'boolean', help: 'print JSON instead of YAML' },
  },
  notes: ['Exits 4 if your permissions hide anything. Select what you may read with --prefix and --only.'],
  needsWholeOutput: true,
  async run({ settings, io }) {
    const { exportCluster } = await import('./export.js')
    const http = connect(settings, io, { keepAlive: true })
    return exportCluster(http, settings, io).finally(() => http.close())
  },
})
