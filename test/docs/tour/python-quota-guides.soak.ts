/** Follows the guides to quotas and pools as a Python user would, and expects the same output as from Node.js. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { blocksOf } from './blocks.js'
import { ROOT, stepsOfPage } from './pages.js'
import { modulesMissing } from './programs.js'
import { walk } from './walk.js'

/** Each guide, and the modules that its program needs. */
const GUIDES = {
  'docs/use/rate-limits.md': ['fastapi', 'uvicorn'],
  'examples/login-protection.md': ['flask'],
  'docs/use/plans.md': [],
  'examples/subscriptions.md': [],
  'examples/invoices.md': [],
  'examples/metering-llm-tokens.md': [],
  'examples/sharing-an-upstream-limit.md': ['httpx'],
  'docs/use/shards.md': ['flask', 'httpx'],
}
/** Removing this from a line leaves the command for Python. */
const NODE_COMMAND = /^node .*# or: /m
/** Follows the command for Python, on a page that has one for Go. */
const GO_COMMAND = /, or: go run .*/
/** A command within a line, the rest of that line, and the command for Python in its comment. */
const INNER_NODE_COMMAND = /(?<=\S )node \S+(.*)# or: (.*)/

t.jobs = 2
for (const [page, modules] of Object.entries(GUIDES)) {
  const skip = modulesMissing(...modules)
  t.test(`the Python program in ${page} works`, { skip }, async (t) => {
    const markdown = readFileSync(join(ROOT, page), 'utf8')
    const programs = blocksOf(markdown).filter(({ language, note }) => language === 'python' && note === 'program')
    const files = programs.map((one) => ({ ...one, kind: 'file' as const, name: /^# (\S+\.py)\n/.exec(one.text)![1]! }))
    const steps = stepsOfPage(page).map((step) => ({
      ...step,
      text: step.text.replace(GO_COMMAND, '').replace(NODE_COMMAND, '').replace(INNER_NODE_COMMAND, '$2$1'),
    }))
    t.match(markdown, NODE_COMMAND, 'the page has a command for Python')
    await walk(t, page, [...files, ...steps])
  })
}
