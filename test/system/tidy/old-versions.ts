/** The lint rule that keeps old releases and numbered formats on the upgrade page. Other pages state the present. */
import { readFileSync } from 'node:fs'
import { type LintRule, matches } from './rule.js'

const UPGRADE_PAGE = 'docs/run/upgrades.md'
/** The clients' pages, which are a part of the manual. */
const READMES = ['client/README.md', 'python/README.md']

const changelog = readFileSync(new URL('../../../../CHANGELOG.md', import.meta.url), 'utf8')
/** The changelog has a section for this release, upgrade steps from the last one, and rows of a table for the others. */
const [current, ...older] = new Set(changelog.match(/(?<=^(?:##|### .* from|\|) )\d+\.\d+\.\d+/gm))

/** The lookarounds exclude parts of longer numbers, such as IP addresses. */
const OLD_RELEASE = `(?<![\\d.])(?:${older.join('|').replaceAll('.', '\\.')})(?!\\.?\\d)`
const OLD_VERSION = new RegExp(`${OLD_RELEASE}|\\bformats?\\s+\\d+\\b`, 'gi')

const isChecked = (path: string) =>
  READMES.includes(path) || (path.startsWith('docs/') && path.endsWith('.md') && path !== UPGRADE_PAGE)

export const oldVersionRule: LintRule = {
  title: 'only the upgrade page names an old release or a numbered format',
  rule: (path, text) =>
    isChecked(path) ? matches(text, OLD_VERSION, ([found]) => `"${found}" belongs in ${UPGRADE_PAGE}`) : [],
  invalid: [
    { path: 'docs/use/shards.md', text: 'Clients of 0.7.0 do not receive it.' },
    { path: 'docs/getting-started.md', text: 'It was added in v0.3.0.' },
    { path: 'docs/reference/http.md', text: 'It fails before format\n5.' },
    { path: 'docs/reference/http.md', text: 'Formats 3 and 4 lack it.' },
    { path: 'python/README.md', text: 'Against servers before 0.4.0, they poll.' },
    { path: 'client/README.md', text: 'It needs format 6.' },
  ],
  valid: [
    { path: UPGRADE_PAGE, text: '0.3.0 uses format 4.' },
    { path: 'protocol/formats.md', text: '0.3.0 uses format 4.' },
    { path: 'docs/reference/install.md', text: `npm install ./leasehold-${current}.tgz` },
    { path: 'python/README.md', text: `pip install ./leasehold-${current}-py3-none-any.whl` },
    { path: 'docs/run/containers.md', text: '10.0.1.0, 0.1.0.7, etcd 3.6.0, --hold-format N' },
  ],
}
