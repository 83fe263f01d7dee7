/** The rule for omitting optional fields from the end of an array, in requests, commands and replies alike. */

export interface Omission {
  /** A value that means the same as omitting the field. It stands in for the field if a later one is present. */
  readonly absent?: unknown
  /** `joined`: present whenever the field before it is. `always`: encoded even if absent. */
  readonly presence?: 'joined' | 'always'
}

export const isAbsent = ({ absent }: Omission, value: unknown): boolean =>
  value === undefined || value === absent || (Array.isArray(absent) && (value as unknown[]).length === 0)

/** How many of the optional fields must be encoded, given their values, which start at index `from`. */
export function countPresent(omissions: readonly Omission[], values: readonly unknown[], from: number): number {
  for (let count = omissions.length; count > 0; count--) {
    const omission = omissions[count - 1]!
    if (omission.presence !== 'always' && isAbsent(omission, values[from + count - 1])) continue
    while (omissions[count]?.presence === 'joined') count++
    return count
  }
  return 0
}
