/** The release workflow's last job: writes the report to the run's summary, and fails if the release is incomplete. */
import { appendFileSync } from 'node:fs'
import { reportOf } from './report.mjs'

const { NEEDS, GITHUB_REF_NAME, GITHUB_RUN_ATTEMPT, GITHUB_STEP_SUMMARY } = process.env
if (!NEEDS || !GITHUB_REF_NAME || !GITHUB_STEP_SUMMARY)
  throw new Error('cannot report without NEEDS, GITHUB_REF_NAME and GITHUB_STEP_SUMMARY: run the release workflow')

const run = { tag: GITHUB_REF_NAME, attempt: Number(GITHUB_RUN_ATTEMPT), jobs: JSON.parse(NEEDS) }
const { complete, title, lines } = reportOf(run)
console.log(`::${complete ? 'notice' : 'error'}::${[title, ...lines].join('%0A')}`)
appendFileSync(GITHUB_STEP_SUMMARY, `## ${title}\n\n${lines.join('\n\n')}\n`)
process.exitCode = complete ? 0 : 1
