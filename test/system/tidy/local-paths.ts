/** The lint rule against absolute paths that exist only on a developer's machine. */
import { type LintRule, matches } from './rule.js'

const LOCAL_PATH = /(?<![\w.])\/(?:work|home|root|Users)\/\w/gi

export const localPathRule: LintRule = {
  title: 'no file contains an absolute local path',
  rule: (_path, text) => matches(text, LOCAL_PATH, (match) => `"${match[0]}" starts an absolute local path`),
  // The samples are interpolated because the rule also checks this file.
  invalid: [
    { path: 'README.md', text: `see /${'work'}/notes.md` },
    { path: 'server/x/x.ts', text: `const path = '/${'home'}/me/data'` },
  ],
  valid: [{ path: 'README.md', text: 'a/work/queue, ./home/page, https://example.org/root/x' }],
}
