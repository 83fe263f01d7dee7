/** The lint rule that keeps old releases and numbered formats on one page of the manual. The others state the present. */
import { readFileSync } from 'node:fs'
import { type LintRule, matches } from './rule.js'

const OLD_RELEASES_PAGE = 'docs/appendix/older-releases.md'
/** The clients' pages, which are a part of the manual. */
const READMES = ['client/README.md', 'python/README.md']

const read = (path: string) => readFileSync(new URL(`../../../../${path}`, import.meta.url), 'utf8')
/** The changelog's headings name this release and the last one. Each earlier release has a heading on the other page. */
const [current, ...older] = new Set(
  `${read('CHANGELOG.md')}${read(OLD_RELEASES_PAGE)}`.match(/(?<=^(?:##|## From|### .* from) )\d+\.\d+\.\d+/gm),
)

/** The lookarounds exclude parts of longer numbers, such as IP addresses. */
const OLD_RELEASE = `(?<![\\d.])(?:${older.join('|').replaceAll('.', '\\.')})(?!\\.?\\d)`
const OLD_VERSION = new RegExp(`${OLD_RELEASE}|\\bformats?\\s+\\d+\\b`, 'gi')

const isChecked = (path: string) =>
  READMES.includes(path) || (path.startsWith('docs/') && path.endsWith('.md') && path !== OLD_RELEASES_PAGE)

export const oldVersionRule: LintRule = {
  title: 'only the page of older releases names an old release or a numbered format',
  rule: (path, text) =>
    isChecked(path)
      ? matches(text, OLD_VERSION, ([found]) => `"${found}" belongs in the changelog or ${OLD_RELEASES_PAGE}`)
      : [],
  invalid: [
    { path: 'docs/use/shards.md', text: 'Clients of 0.7.0 do not receive it.' },
    { path: 'docs/run/upgrades.md', text: 'It rolls from 0.8.0.' },
    { path: 'docs/getting-started.md', text: 'It was added in v0.3.0.' },
    { path: 'docs/reference/http.md', text: 'It fails before format\n5.' },
    { path: 'docs/reference/http.md', text: 'Formats 3 and 4 lack it.' },
    { path: 'python/README.md', text: 'Against servers before 0.4.0, they poll.' },
    { path: 'client/README.md', text: 'It needs format 6.' },
  ],
  valid: [
    { path: OLD_RELEASES_PAGE, text: '0.3.0 uses format 4.' },
    { path: 'protocol/formats.md', text: '0.3.0 uses format 4.' },
    { path: 'docs/reference/install.md', text: `npm install ./leasehold-${current}.tgz` },
    { path: 'python/README.md', text: `pip install ./leasehold-${current}-py3-none-any.whl` },
    { path: 'docs/run/containers.md', text: '10.0.1.0, 0.1.0.7, etcd 3.6.0, --hold-format N' },
  ],
}
