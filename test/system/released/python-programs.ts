/** Backward compatibility of the Python client: each release's program runs with its own client, and every later one. */
import { execFile, execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import t from '#tap'
import { pythonMissing } from '../../python/python.js'
import { scratch } from '../../support/process.js'
import { waitFor } from '../../support/until.js'
import { servingAtMidMonth } from './clock.js'
import { releasedFile, releasesSince } from './releases.js'
import { type Body, DAY_MS, request } from './workload.js'

const ROOT = join(import.meta.dirname, '../../../..')
const skip = pythonMissing()

t.test('Python programs', { skip }, async (t) => {
  const { url } = await servingAtMidMonth(t)
  const slow = (burst: number) => ({ bandwidths: [{ tokens: 1, perMs: DAY_MS, burst }] })
  await request(url, 'PUT', '/v1/quotas/api', { ...slow(100), perKey: true, plans: { pro: slow(500) } })
  await request(url, 'PUT', '/v1/pools/ingest', { settleMs: 0 })
  await request(url, 'PUT', '/v1/pools/ingest/workers/w1', { ttlMs: DAY_MS })
  await waitFor(
    'the worker is in the map',
    async () => ((await request(url, 'GET', '/v1/pools/ingest/map')).workers as Body[])[0],
  )

  const releases = releasesSince('0.3.0')
  for (const [at, release] of [...releases, null].entries()) {
    const root = release === null ? ROOT : scratch(t)
    if (release !== null) execFileSync('tar', ['-xzf', releasedFile(release.format, 'python.tar.gz'), '-C', root])
    const env = { ...process.env, PYTHONPATH: join(root, 'python/src'), PYTHONOPTIMIZE: '' }
    const versions = releases.slice(0, at + 1).map(({ version }) => version)
    const args = ['-B', join(ROOT, 'test/system/released/python_programs.py'), url, ...versions]
    await t.resolves(
      promisify(execFile)('python3', args, { env }),
      `${versions.join(', ')}, with the client of ${release?.version ?? 'this version'}`,
    )
  }
})
