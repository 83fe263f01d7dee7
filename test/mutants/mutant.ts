/**
 * A planted fault: one small wrong change of a source, and the tests that must notice it. A check that cannot fail is a
 * defect; here the checks show that they can.
 */

export interface Fault {
  /** Short and unique: `room: what goes wrong`. */
  readonly name: string
  /** The claim of the tests that the fault breaks. */
  readonly claim: string
  /** Stands in the sources exactly once, wherever that is and however it is laid out. */
  readonly find: string
  /** Where several files have that text: what only the meant one has besides. */
  readonly beside?: string
  readonly replace: string
  /** Sources of the tests that must fail, relative to the repository. */
  readonly tests: readonly string[]
  /** For each of its tests; a run that takes longer counts as noticed. Default: two minutes. */
  readonly timeLimitMs?: number
}

/** Where the build puts a test. */
export function compiled(test: string): string {
  return test.replace(/^test\//, 'test/dist/').replace(/\.ts$/, '.js')
}
