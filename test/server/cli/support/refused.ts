/** Asserts that a server refuses to start. */
import type { Test } from 'tap'
import { leasehold, type Outcome } from '../../../support/process.js'

export const PORT = ['--listen', '127.0.0.1:0']

/** Expects exit code 1, a one-line message that matches `line`, and that nothing was served. */
export async function assertRefusesToStart(
  t: Test,
  data: string,
  line: RegExp,
  args: readonly string[] = PORT,
): Promise<Outcome> {
  const outcome = await leasehold(['serve', '--data', data, ...args])
  t.equal(outcome.code, 1, `${line}`)
  t.match(outcome.err, line)
  t.match(outcome.err, /^leasehold: [^\n]+\n$/, 'in one line, without a stack')
  t.notMatch(outcome.out, /serving/)
  return outcome
}
