/** `--if-version`: a change that is made for one version, so that nobody undoes what somebody else has changed since. */
export const conditionFlag = (group: 'quota' | 'pool') =>
  ({
    'if-version': {
      type: 'integer',
      min: 0,
      value: 'N',
      help: `only where it still has this version (see ${group} get); 0: only where there is none`,
    },
  }) as const

/** As the headers of HTTP say it. */
export function conditionHeaders(version: number | undefined): Record<string, string> {
  if (version === undefined) return {}
  return version === 0 ? { 'if-none-match': '*' } : { 'if-match': `"${version}"` }
}
