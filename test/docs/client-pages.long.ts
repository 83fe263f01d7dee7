/** Checks that the references of the Python and Go clients are current, and that their generators find omissions. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t, { type Test } from '#tap'
import { scratch } from '../support/process.js'
import { type ClientPage, GO_PAGE, generateClientPage, PYTHON_PAGE } from './client-pages.js'

type Edit = readonly [file: string, before: string, after: string]

/** Runs the generator on an edited copy of the source, and returns the problems that it reports, sorted. */
function problemsAfter(t: Test, page: ClientPage, edits: readonly Edit[]): string[] {
  const copy = scratch(t)
  cpSync(page.source, copy, { recursive: true })
  for (const [file, before, after] of edits) {
    const text = readFileSync(join(copy, file), 'utf8')
    t.ok(text.includes(before), `${file} has ${before}`)
    writeFileSync(join(copy, file), text.replace(before, after))
  }
  try {
    page.regionsOf(copy)
    return []
  } catch (error) {
    return (error as { stderr: string }).stderr.trim().split('\n').sort()
  }
}

const isCurrent = (t: Test, page: ClientPage) =>
  t.equal(readFileSync(page.path, 'utf8'), generateClientPage(page), 'it matches the code (to update it: npm run docs)')

let skip = PYTHON_PAGE.missing()
t.test('the Python reference', { skip }, async (t) => {
  isCurrent(t, PYTHON_PAGE)
  const method = '    def unplaced(self) -> None:\n        """A description."""\n\n    def acquire('
  const edits: Edit[] = [
    ['leasehold/client.py', '    def acquire(', method],
    ['leasehold/client.py', 'def get(self, name: str', 'def get(self, name: str, bare: int = 0'],
    ['leasehold/lease.py', '    priority: int\n', '    bare: int\n    priority: int\n'],
    ['leasehold/lease.py', 'class _LeaseBase:\n', 'class _LeaseBase:\n    def bare(self) -> None: ...\n'],
    ['leasehold/names.py', '"""Turns', '"""See `Lease.gone`. Turns'],
    ['leasehold/pool.py', 'attempt_timeout: Duration', 'bare: int, attempt_timeout: Duration'],
  ]
  t.same(problemsAfter(t, PYTHON_PAGE, edits), [
    'AsyncClient.unplaced is missing',
    'AsyncPool.route.bare has no description',
    'Client.get.bare has no description',
    'Client.unplaced needs one place in SECTIONS of python_reference.py',
    'Lease.bare has no description',
    'LeaseOptions.bare has no description',
    'lease_name refers to Lease.gone, which does not exist',
  ])
})

skip = GO_PAGE.missing()
t.test('the Go reference', { skip }, async (t) => {
  isCurrent(t, GO_PAGE)
  const functions = '// Unplaced has a description.\nfunc Unplaced() {}\n\nfunc (l *Lease) Bare() {}\n\nvar kinds ='
  const edits: Edit[] = [
    ['errors.go', 'var kinds =', functions],
    ['errors.go', '\t// ErrLost ', '\tErrBare = errors.New("")\n\t// ErrLost '],
    ['config.go', 'type Config struct {', 'type Config struct {\n\tBare int'],
  ]
  t.same(problemsAfter(t, GO_PAGE, edits), [
    'Config.Bare has no description',
    'ErrBare has no description',
    'Lease.Bare has no description',
    'Unplaced needs one place in the sections of go-reference/main.go',
  ])
})
