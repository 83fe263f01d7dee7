/** Writes a history in the format that the checker reads (test/system/linearizability/README.md). */

export interface HistoryOperation {
  readonly f: string
  readonly key: string
  readonly input: unknown
  readonly calledMs: number
  /** Null if the outcome is unknown. */
  readonly end: { readonly atMs: number; readonly type: 'ok' | 'fail'; readonly value?: unknown } | null
}

/** Gives each operation its own process, because a client can have many in flight. */
export function writeLines(operations: readonly HistoryOperation[]): string {
  const lines = operations.flatMap(({ f, key, input, calledMs, end }, process) => {
    const call = { atMs: calledMs, ends: 0, text: { type: 'invoke', process, f, key, value: input, time: calledMs } }
    if (end === null) return [call]
    const { atMs, type, value = null } = end
    return [call, { atMs, ends: 1, text: { type, process, f, ...(type === 'ok' ? { value } : {}), time: atMs } }]
  })
  lines.sort((a, b) => a.atMs - b.atMs || a.ends - b.ends)
  return lines.map(({ text }) => `${JSON.stringify(text)}\n`).join('')
}
