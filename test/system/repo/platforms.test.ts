/** The image installs without running scripts, so every native package must come with a binary for each platform. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '#packaging/workspaces.mjs'
import t from '#tap'

t.test('the lockfile has each package for x64 also for arm64', async (t) => {
  const paths = Object.keys(JSON.parse(readFileSync(join(ROOT, 'package-lock.json'), 'utf8')).packages)
  const wanted = paths.filter((path) => path.includes('linux-x64')).map((path) => path.replace('x64', 'arm64'))
  t.ok(wanted.includes('node_modules/@esbuild/linux-arm64'))
  const missing = wanted.filter((path) => !paths.includes(path))
  t.same(missing, [])
})

t.test("LevelDB's package has a binary for glibc on both", async (t) => {
  const prebuilds = join(ROOT, 'node_modules/classic-level/prebuilds')
  for (const platform of ['linux-x64', 'linux-arm64'])
    t.match(readdirSync(join(prebuilds, platform)).join(), /(?<!musl)\.node/, platform)
})
