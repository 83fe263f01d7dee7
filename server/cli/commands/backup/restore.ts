/** `leasehold restore`: bootstraps a new cluster from a backup. */
import { createReadStream } from 'node:fs'
import { stat } from 'node:fs/promises'
import { bootstrapFlag, memberFlags, validateBootstrapAddress } from '../../flags/member.js'
import { CliError, command, EXIT } from '../../framework/command.js'
import { newClusterOptions, newClusterReport } from '../recover.js'
import { ageOf, describeTime } from './input.js'

export const restore = command({
  name: 'restore',
  summary: 'create the data directory of a new single-member cluster from a backup',
  operands: [{ name: 'FILE', format: 'path' }],
  flags: {
    ...memberFlags({
      name: 'member name that the server will be started with',
      data: 'data directory to create; must be empty or absent',
    }),
    ...bootstrapFlag,
    json: { type: 'boolean', help: 'print the report as JSON' },
  },
  validate: validateBootstrapAddress,
  notes: [
    'Use - as FILE for standard input.',
    'The report lists the steps that keep the old cluster from running beside the new one.',
    'Fencing tokens resume far above all earlier ones, so earlier holders are fenced off.',
  ],
  async run({ settings, operands: [path = ''], io }) {
    if (path !== '-') await expectFile(path)
    const { restoreBackup, StorageError } = await import('../../../storage/index.js')
    const { LevelDisk } = await import('../../../storage/leveldb/disk.js')
    const options = await newClusterOptions(settings)
    try {
      const source = path === '-' ? process.stdin : createReadStream(path)
      const report = await restoreBackup(new LevelDisk(settings.data), source, options)
      const { identity, wallMs } = options
      const { tokenFloor, head } = report
      const origin = `Restored a backup of cluster ${head.clusterId}, taken ${describeTime(report, wallMs)}.\n`
      if (settings.json) io.out(`${JSON.stringify({ ...identity, tokenFloor, ...ageOf(report, wallMs) })}\n`)
      else io.out(origin + newClusterReport(settings.data, identity, tokenFloor))
    } catch (error) {
      if (!(error instanceof StorageError)) throw error
      throw new CliError(EXIT.rejected, `${error.code === 'BAD_COPY' ? path : settings.data}: ${error.message}`)
    }
  },
})

async function expectFile(path: string): Promise<void> {
  const stats = await stat(path).catch((error: Error) => {
    throw new CliError(EXIT.rejected, `${path}: ${error.message}`)
  })
  if (stats.isDirectory())
    throw new CliError(
      EXIT.rejected,
      `${path} is a directory: name one backup in it; "backup --verify" shows the latest`,
    )
}
