/** Summarizes the TAP output of test processes: what passed, what was skipped, what failed and why. */

export interface Output {
  readonly stdout: string
  readonly stderr: string
  /** How the process ended, unless it exited with 0. */
  readonly failure: string | null
}

/** The results of one test file. Only top-level tests count as passed or failed. */
export interface Tally {
  readonly file: string
  passed: number
  /** For each failure, the lines that describe it. */
  readonly failures: string[][]
  /** Skipped tests at any depth. */
  readonly skips: { readonly test: string; readonly reason: string }[]
}

/** Each file is a subtest of the process, so its top-level tests are indented once. */
const FILE_START = '# Subtest: '
const TOP_LEVEL = 4
const POINT = /^( *)(not )?ok \d+(?: - (.*?))?(?: # (?:time=\S+|(?:skip|todo) ?(.*)))?(?: \{)?$/i
const REPORT_END = /^ *(?:\.\.\.$|1\.\.\d)/
/** The blocks and the lines of a failure report that the summary omits. */
const NOISY_BLOCKS = /^( +)(?:stack|source|generated):.*\n(?:\1 .*\n|\n)*/gm
const NOISE = /^ *(?:---|at:|(?:compare|columnNumber|typeName|methodName|functionName|isToplevel): .*)?$/
const WHY_LINES_MAX = 30

/** Returns a tally for each of `files`, which one process ran. A file without tests fails, and so does a cut-short run. */
export function tallyOutput(files: readonly string[], { stdout, stderr, failure }: Output): Tally[] {
  const tallies = files.map((file): Tally => ({ file, passed: 0, failures: [], skips: [] }))
  let current: Tally | undefined
  // The failures inside the top-level test that is being read, and where the lines of a failure report go.
  const inner: string[] = []
  let why = inner
  let inReport = false
  for (const line of stdout.replace(NOISY_BLOCKS, '').split('\n')) {
    if (line.startsWith(FILE_START)) current = tallies.find(({ file }) => line === FILE_START + file)
    const [, indent, not, test = '', reason] = POINT.exec(line) ?? []
    if (indent === undefined) {
      inReport &&= !REPORT_END.test(line)
      if (inReport && !NOISE.test(line) && why.length < WHY_LINES_MAX) why.push(`  ${line.trim()}`)
      continue
    }
    const isNested = indent.length > TOP_LEVEL
    // A file's own result adds nothing to the failures of its tests.
    const isRepeated = indent === '' && current !== undefined && current.failures.length > 0
    const failed = not !== undefined && reason === undefined && !isRepeated
    // A top-level test's own report matters only if nothing inside it failed.
    inReport = failed && (isNested || inner.length === 0)
    if (reason !== undefined) current?.skips.push({ test, reason })
    if (isNested) {
      why = inner
      if (failed && why.length < WHY_LINES_MAX) why.push(`  ${test}`)
      continue
    }
    why = [test, ...inner.splice(0)]
    if (failed) (current ?? tallies[0]!).failures.push(why)
    else if (current !== undefined && indent !== '' && reason === undefined) current.passed++
  }
  const hasFailures = tallies.some(({ failures }) => failures.length > 0)
  const isComplete = /^1\.\.\d/m.test(stdout)
  const lastLines = stderr.split('\n').filter(Boolean).slice(-WHY_LINES_MAX)
  if (!hasFailures && (failure !== null || !isComplete))
    (current ?? tallies[0]!).failures.push([`the process ${failure ?? 'ended before its last test'}`, ...lastLines])
  else if (isComplete)
    for (const { passed, skips, failures } of tallies)
      if (passed + skips.length + failures.length === 0) failures.push(['the file has no tests'])
  return tallies
}

export function formatCounts(tallies: readonly Tally[]): string {
  const passed = tallies.reduce((sum, one) => sum + one.passed, 0)
  const failed = tallies.flatMap(({ failures }) => failures).length
  const skipped = tallies.flatMap(({ skips }) => skips).length
  return `${passed} passed, ${failed} failed${skipped === 0 ? '' : `, ${skipped} skipped`}`
}

/** Lists the skipped tests, and then each failed file with the command that runs it again. */
export function formatProblems(tallies: readonly Tally[], again: (file: string) => string): string[] {
  return [
    ...tallies.flatMap(({ file, skips }) => skips.map(({ test, reason }) => `skipped: ${file}: ${test} (${reason})`)),
    ...tallies
      .filter(({ failures }) => failures.length > 0)
      .flatMap(({ file, failures }) => [
        `failed: ${file}`,
        ...failures.flat().map((line) => `  ${line}`),
        `  again: ${again(file)}`,
      ]),
  ]
}
