/**
 * `leasehold backup` and `leasehold restore`: save a cluster's state to a file, and bootstrap a new cluster from it.
 */
import { randomBytes } from 'node:crypto'
import { createReadStream } from 'node:fs'
import { access, link, lstat, open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { clientFlags, connect } from '../flags/client.js'
import { bootstrapFlag, memberFlags, validateBootstrapAddress } from '../flags/member.js'
import { CliError, command, EXIT, type Io } from '../framework/command.js'
import { formatDuration } from '../io/output.js'
import { newClusterOptions, newClusterReport } from './recover.js'

/** How long the reader of standard output may stall. The server has the same limit. */
const READER_PAUSE_MS = 60_000
/** Errors from file systems that have no hard links. */
const NO_LINKS: ReadonlySet<unknown> = new Set(['EPERM', 'ENOTSUP', 'ENOSYS'])

export const backup = command({
  name: 'backup',
  summary: "save a running cluster's state and history to a file",
  operands: [{ name: 'FILE', format: 'path' }],
  flags: clientFlags,
  needsWholeOutput: true,
  notes: [
    'The backup contains every write acknowledged before the command started.',
    'FILE must not exist, and appears only once it is complete.',
    'Use - for standard output; the report then goes to standard error. Use the output only if the exit code is 0.',
  ],
  async run({ settings, operands: [path = ''], io }) {
    if (path === '-' && process.stdout.isTTY) {
      throw new CliError(
        EXIT.usage,
        'refusing to write a binary backup to a terminal; redirect it: leasehold backup - > FILE',
      )
    }
    const chunks = verifyStream(connect(settings, io).bytes('/v1/cluster/backup'))
    const bytes = path === '-' ? await writeToStdout(chunks, io) : await writeToFile(path, chunks)
    const report = settings.json
      ? `${JSON.stringify({ file: path, bytes })}\n`
      : `${bytes} bytes${path === '-' ? '' : ` in ${path}`}\n`
    if (path === '-') io.err(report)
    else io.out(report)
  },
})

/** Verifies the stream. A proxy can end a truncated response cleanly, so only the content proves completeness. */
async function* verifyStream(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { verifiedBackup } = await import('../../storage/restore/backup.js')
  const { StorageError } = await import('../../storage/errors.js')
  try {
    yield* verifiedBackup(chunks)
  } catch (error) {
    if (!(error instanceof StorageError)) throw error
    throw new CliError(EXIT.unavailable, `the backup did not arrive intact; try again. ${error.message}`)
  }
}

/** Writes to standard output, with backpressure. Returns the size in bytes. */
async function writeToStdout(chunks: AsyncIterable<Uint8Array>, io: Io): Promise<number> {
  let bytes = 0
  for await (const chunk of chunks) {
    const drained = io.out(chunk)
    if (drained !== undefined) await waitForDrain(drained, io.signal)
    bytes += chunk.length
  }
  return bytes
}

function waitForDrain(drained: Promise<void>, signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const end = (error?: CliError): void => {
      clearTimeout(timer)
      signal.removeEventListener('abort', interrupted)
      if (error === undefined) resolve()
      else reject(error)
    }
    const interrupted = (): void => end(new CliError(EXIT.unavailable, 'interrupted'))
    const stalled = `standard output was not read for ${formatDuration(READER_PAUSE_MS)}; the backup is incomplete`
    const timer = setTimeout(() => end(new CliError(EXIT.rejected, stalled)), READER_PAUSE_MS)
    signal.addEventListener('abort', interrupted)
    if (signal.aborted) interrupted()
    void drained.then(() => end())
  })
}

/** Writes a temporary file, and gives it the final name only once it is complete and durable. Returns its size. */
async function writeToFile(path: string, chunks: AsyncIterable<Uint8Array>): Promise<number> {
  // Unique, so that two backups to the same name cannot write into one file.
  const partial = `${path}.${randomBytes(4).toString('hex')}.partial`
  let bytes = 0
  try {
    await expectMissing(path)
    const file = await open(partial, 'wx')
    try {
      for await (const chunk of chunks) {
        await file.writeFile(chunk)
        bytes += chunk.length
      }
      await file.sync()
    } finally {
      await file.close()
    }
    // Unlike rename, link fails if the name was taken meanwhile.
    await link(partial, path).catch(async (error: NodeJS.ErrnoException) => {
      await expectMissing(path)
      if (!NO_LINKS.has(error.code)) throw error
      await rename(partial, path)
    })
    await rm(partial, { force: true })
    const folder = await open(dirname(path), 'r')
    await folder.sync().finally(() => folder.close())
    return bytes
  } catch (error) {
    await rm(partial, { force: true }).catch(() => {})
    if (error instanceof CliError) throw error
    throw new CliError(EXIT.rejected, `${path}: ${(error as Error).message}`)
  }
}

async function expectMissing(path: string): Promise<void> {
  if ((await lstat(path).catch(() => null)) === null) return
  throw new CliError(EXIT.rejected, `${path} already exists; choose another name, or move it away first`)
}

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
    'The new cluster has its own ID. Clients must not use it alongside the old one. Add other members afterward.',
    'Fencing tokens resume far above any that the old cluster can have granted, so earlier holders are fenced off.',
  ],
  async run({ settings, operands: [path = ''], io }) {
    if (path !== '-')
      await access(path).catch((error: Error) => {
        throw new CliError(EXIT.rejected, `${path}: ${error.message}`)
      })
    const { restoreBackup, StorageError } = await import('../../storage/index.js')
    const { LevelDisk } = await import('../../leveldb/disk.js')
    const options = await newClusterOptions(settings)
    try {
      const source = path === '-' ? process.stdin : createReadStream(path)
      const { tokenFloor } = await restoreBackup(new LevelDisk(settings.data), source, options)
      if (settings.json) io.out(`${JSON.stringify({ ...options.identity, tokenFloor })}\n`)
      else io.out(newClusterReport(settings.data, options.identity, tokenFloor))
    } catch (error) {
      if (!(error instanceof StorageError)) throw error
      throw new CliError(EXIT.rejected, `${error.code === 'BAD_COPY' ? path : settings.data}: ${error.message}`)
    }
  },
})
