/** A server that must not start. */
import type { Test } from 'tap'
import { leasehold, type Outcome } from './process.js'

export const PORT = ['--listen', '127.0.0.1:0']

/** One clear line, exit code 1, nothing served. */
export async function refused(t: Test, data: string, line: RegExp, args: readonly string[] = PORT): Promise<Outcome> {
  const outcome = await leasehold(['serve', '--data', data, ...args])
  t.equal(outcome.code, 1, `${line}`)
  t.match(outcome.err, line)
  t.match(outcome.err, /^leasehold: [^\n]+\n$/, 'in one line, without a stack')
  t.notMatch(outcome.out, /serving/)
  return outcome
}
