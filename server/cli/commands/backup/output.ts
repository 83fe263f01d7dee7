/** Writes a backup to standard output or to a file. */
import { randomBytes } from 'node:crypto'
import { link, lstat, open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { CliError, EXIT, type Io } from '../../framework/command.js'
import { formatDuration } from '../../io/output.js'

/** How long the reader of standard output may stall. The server has the same limit. */
const READER_PAUSE_MS = 60_000
/** Errors from file systems that have no hard links. */
const NO_LINKS: ReadonlySet<unknown> = new Set(['EPERM', 'ENOTSUP', 'ENOSYS'])

/** Writes to standard output, with backpressure. */
export async function writeToStdout(chunks: AsyncIterable<Uint8Array>, io: Io): Promise<void> {
  for await (const chunk of chunks) {
    const drained = io.out(chunk)
    if (drained !== undefined) await waitForDrain(drained, io.signal)
  }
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

/**
 * Writes `PATH.RANDOM.partial`, and gives it its final name only once it is complete and durable. That name is `path`,
 * unless `finalPath` derives one from the content. Returns the name.
 */
export async function writeToFile(
  path: string,
  chunks: AsyncIterable<Uint8Array>,
  finalPath?: () => string,
): Promise<string> {
  // Unique, so that two backups to the same name cannot write into one file.
  const partial = `${path}.${randomBytes(4).toString('hex')}.partial`
  try {
    if (finalPath === undefined) await expectMissing(path)
    const file = await open(partial, 'wx')
    try {
      for await (const chunk of chunks) await file.writeFile(chunk)
      await file.sync()
    } finally {
      await file.close()
    }
    const target = finalPath?.() ?? path
    // Unlike rename, link fails if the name was taken meanwhile.
    await link(partial, target).catch(async (error: NodeJS.ErrnoException) => {
      await expectMissing(target)
      if (!NO_LINKS.has(error.code)) throw error
      await rename(partial, target)
    })
    await rm(partial, { force: true })
    await syncDirectory(dirname(target))
    return target
  } catch (error) {
    await rm(partial, { force: true }).catch(() => {})
    if (error instanceof CliError) throw error
    const { message, code } = error as NodeJS.ErrnoException
    const advice = code === 'ENOSPC' || code === 'EDQUOT' ? '; free up space. No backup was written or deleted' : ''
    throw new CliError(EXIT.rejected, `${finalPath === undefined ? path : dirname(path)}: ${message}${advice}`)
  }
}

export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path, 'r')
  await directory.sync().finally(() => directory.close())
}

async function expectMissing(path: string): Promise<void> {
  const found = await lstat(path).catch(() => null)
  if (found === null) return
  const advice = found.isDirectory() ? 'add --keep N to write into this directory' : 'move it away first'
  throw new CliError(EXIT.rejected, `${path} already exists; choose another name, or ${advice}`)
}
