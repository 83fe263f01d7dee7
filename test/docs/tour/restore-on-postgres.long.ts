/** The page on backups practices a restore on one server. This follows the same commands on PostgreSQL. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import t from '#tap'
import { ROOT } from './pages.js'
import { stepsUnder } from './rehearsal.js'
import { stepsOf } from './steps.js'
import { missingProgram, walk } from './walk.js'

const PAGE = 'docs/run/backups.md'
const DATABASE = 'postgres://leasehold:$(cat postgres.secret)@db.example.com:5432/app?sslmode=require'

const onPostgres = readFileSync(join(ROOT, PAGE), 'utf8')
  .replaceAll(/^leasehold serve .*/gm, (serve) => `${serve} --postgres "${DATABASE}"`)
  .replace('```sh host\npsql', '```sh\npsql')
const steps = [...stepsUnder('docs/run/containers.md', 'Create a role'), ...stepsOf(onPostgres, [])]
const skip = missingProgram(steps)

t.test('a backup is restored on PostgreSQL', { skip }, async (t) => {
  t.ok(
    steps.some(({ text }) => text.includes('DROP SCHEMA')),
    'the steps empty the schema',
  )
  await walk(t, PAGE, steps)
})
