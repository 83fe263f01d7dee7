/**
 * `--if-version`: makes a change conditional on the current version, so that it cannot overwrite a concurrent change.
 */
export const conditionFlag = (group: 'quota' | 'pool') =>
  ({
    'if-version': {
      type: 'integer',
      min: 0,
      help: `apply only to this version of the ${group} (see "${group} get"); 0 means that it must not exist`,
    },
  }) as const

/** The HTTP precondition headers for an `--if-version` value. */
export function conditionHeaders(version: number | undefined): Record<string, string> {
  if (version === undefined) return {}
  return version === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${version}"` }
}
