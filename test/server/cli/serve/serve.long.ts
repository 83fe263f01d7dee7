/** Startup and exit of a server on a read-only or full disk. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { mount, scratch, serving } from '../../../support/process.js'
import { smallDiskMissing } from '../../../system/chaos/small-disk.js'
import { assertRefusesToStart } from '../support/refused.js'
import { acquire } from '../support/stopping.js'

const skip = smallDiskMissing() ?? false

t.test('a server refuses to start on a read-only directory', { skip }, async (t) => {
  const data = join(scratch(t), 'data')
  const server = await serving(t, data)
  server.child.kill('SIGTERM')
  await server.done
  // Use a read-only mount, because permissions do not stop root.
  mount(t, '--bind', data, data)
  execFileSync('mount', ['-o', 'remount,ro,bind', data])
  await assertRefusesToStart(t, data, /cannot be written .*Make the directory writable/)
})

t.test('a full disk loses no acknowledged write', { skip }, async (t) => {
  const disk = join(scratch(t), 'disk')
  mkdirSync(disk)
  mount(t, '-t', 'tmpfs', '-o', 'size=1m', 'tmpfs', disk)
  const data = join(disk, 'data')
  const ballast = join(disk, 'ballast')
  writeFileSync(ballast, Buffer.alloc(512 * 1024))
  // Disable the low-disk watermark, so that a write really fails.
  const server = await serving(t, data, ['--disk-low-bytes', '0'])
  const granted: number[] = []
  const meta = 'x'.repeat(1_000)
  for (let n = 0; n < 5_000 && server.child.exitCode === null; n++) {
    const response = await acquire(server.url, `full/${n}`, { meta }).catch(() => null)
    if (response === null) break
    if (response.status === 200) granted.push(n)
  }
  const { code, err } = await server.done
  t.equal(code, 70)
  t.match(err, /fatal error: /)
  t.ok(granted.length > 0)
  await assertRefusesToStart(t, data, /full.*Free up disk space/)
  writeFileSync(ballast, '')
  const again = await serving(t, data, ['--disk-low-bytes', '0'])
  const body = (await (await fetch(`${again.url}/v1/leases?limit=1000`)).json()) as { leases: { name: string }[] }
  const names = new Set(body.leases.map((lease) => lease.name))
  t.same(
    granted.filter((n) => !names.has(`full/${n}`)),
    [],
    'all leases are present after space is freed',
  )
})
