/** Every copy of the version equals that of the root package.json. */
import { checkVersion, outdatedCopies, versionedPages } from '#packaging/version.mjs'
import { manifestOf } from '#packaging/workspaces.mjs'
import t from '#tap'

const { version, workspaces } = manifestOf('.') as { version: string; workspaces: string[] }

t.test('no copy differs', async (t) => {
  const paths = outdatedCopies(version).map(({ path }) => path)
  t.same(paths, [], `if one does, run npm version ${version} --allow-same-version --no-git-tag-version`)
})

t.test('a new version reaches every copy, and no dependency', async (t) => {
  const copies = new Map(outdatedCopies('99.0.0').map(({ path, text }) => [path, text]))
  for (const name of workspaces) t.equal(JSON.parse(copies.get(`${name}/package.json`)!).version, '99.0.0', name)
  const { packages } = JSON.parse(copies.get('package-lock.json')!)
  const changed = Object.keys(packages).filter((path) => packages[path].version === '99.0.0')
  t.same(changed, ['', ...workspaces].sort())
  t.match(copies.get('python/src/leasehold/__init__.py'), /^__version__ = "99\.0\.0"$/m)
  t.match(copies.get('deploy/helm/leasehold/Chart.yaml'), /^version: 99\.0\.0\nappVersion: 99\.0\.0$/m)
  t.match(copies.get('docs/run/kubernetes.md'), /image: leasehold:99\.0\.0/)
  t.match(copies.get('README.md'), /this is version 99\.0\.0/)
  for (const page of ['go/README.md', 'docs/reference/install.md']) t.notOk(copies.get(page)!.includes(version), page)
})

t.test('the recipes are updated too, but not the page of older releases', async (t) => {
  const pages = versionedPages()
  for (const folder of ['docs/', 'examples/', 'deploy/'])
    t.ok(
      pages.some((path) => path.startsWith(folder)),
      folder,
    )
  t.notOk(pages.includes('docs/appendix/older-releases.md'))
})

t.test('prereleases are rejected', async (t) => {
  t.doesNotThrow(() => checkVersion(version))
  t.throws(() => checkVersion('1.0.0-rc.1'), /cannot use version "1\.0\.0-rc\.1"/)
})
