/** The problems of a file of `quota import`. All are counted, but only those on the first lines are kept. */
import type { LineError } from '../../../io/csv-file.js'

const KEPT_MAX = 20

export class Problems {
  count = 0
  readonly first: Pick<LineError, 'line' | 'message'>[] = []

  add(line: number | null, message: string): void {
    this.count++
    this.first.splice(this.first.findLastIndex((kept) => (kept.line ?? 0) <= (line ?? 0)) + 1, 0, { line, message })
    if (this.first.length > KEPT_MAX) this.first.pop()
  }

  addAll({ count, first }: Problems): void {
    for (const { line, message } of first) this.add(line, message)
    this.count += count - first.length
  }
}
