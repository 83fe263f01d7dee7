/** The lock of a data directory, as other processes see it. */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { closeSync, existsSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { LevelDisk } from '@leasehold/server/leveldb'
import { StorageError } from '@leasehold/server/storage'
import t, { containing } from '#tap'
import { bootstrapped, openOn } from '../support/fixtures.js'

t.test('rejects a second open in the same process without releasing the lock', async (t) => {
  const path = join(t.testdir({}), 'data')
  const { store } = await openOn(await bootstrapped(new LevelDisk(path)))
  const error = await openOn(new LevelDisk(path)).catch((reason: unknown) => reason)
  t.ok(error instanceof StorageError)
  t.match(error, { code: 'IN_USE', message: /already open in this process/ })
  const other = await inAnotherProcess(path)
  t.match(other, { code: 'IN_USE' })
  t.match(other.message, containing(`in use by process ${process.pid}`))
  await store.close()
  const again = await openOn(new LevelDisk(path))
  await again.store.close()
})

t.test('a directory under heavy writes is reported as in use, not as damaged', async (t) => {
  const path = join(t.testdir({}), 'data')
  const disk = new LevelDisk(path)
  const volume = await disk.openVolume({ create: true })
  let ended = false
  // Incompressible values that overflow the write buffer, so that tables are created and deleted.
  const load = (async () => {
    for (let n = 0; !ended; n++) {
      const batch = volume.batch()
      for (let i = 0; i < 16; i++) batch.put(Buffer.from(`${(n * 16 + i) % 1_024}`), randomBytes(65_536))
      await batch.commit()
    }
  })()
  t.match(await inAnotherProcess(path, 10), { code: 'IN_USE', message: /process \d+/ })
  ended = true
  await load
  await disk.close()
  t.match(await inAnotherProcess(path), { code: 'OPENED' })
})

t.test('the lock is checked before the tables are verified', async (t) => {
  const path = join(t.testdir({}), 'data')
  await (await openOn(await bootstrapped(new LevelDisk(path)))).store.close()
  // Reopening flushes the rows into a table.
  const { store } = await openOn(new LevelDisk(path))
  const folder = join(path, 'volume')
  const table = join(folder, readdirSync(folder).find((name) => name.endsWith('.ldb'))!)
  const flip = () => {
    const at = readFileSync(table).length >> 1
    const file = openSync(table, 'r+')
    writeSync(file, Uint8Array.of(readFileSync(table)[at]! ^ 4), 0, 1, at)
    closeSync(file)
  }
  flip()
  // Without /proc/locks, the tables are verified before the lock is noticed.
  t.match(await inAnotherProcess(path), { code: existsSync('/proc/locks') ? 'IN_USE' : 'DAMAGED' })
  await store.close()
  t.match(await inAnotherProcess(path), { code: 'DAMAGED' })
  flip()
  t.match(await inAnotherProcess(path), { code: 'OPENED' })
})

/** Opens the directory in a child process, retrying while it is IN_USE, and returns the last result. */
async function inAnotherProcess(path: string, tries = 1): Promise<{ code: string; message: string }> {
  const script = `
    import { LevelDisk } from '@leasehold/server/leveldb'
    let result = { code: 'IN_USE', message: '' }
    for (let tries = Number(process.argv[2]); tries > 0 && result.code === 'IN_USE'; tries--) {
      try {
        await new LevelDisk(process.argv[1]).openVolume({ create: false })
        result = { code: 'OPENED', message: '' }
      } catch (error) {
        result = { code: error.code, message: error.message }
      }
    }
    console.log(JSON.stringify(result))
    process.exit(0)`
  const { stdout } = await promisify(execFile)(process.execPath, [
    '--input-type=module',
    '-e',
    script,
    path,
    `${tries}`,
  ])
  return JSON.parse(stdout)
}
