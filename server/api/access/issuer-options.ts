/** The settings of one JWT issuer, and their validation. Flags and the issuers file share them. */

export interface IssuerOptions {
  /** Qualifies the issuer's principals and groups. Absent for the issuer that the flags configure. */
  readonly name?: string | undefined
  readonly issuer: string
  readonly audience: string
  /** The claim that must contain `audience`, instead of `aud`. */
  readonly audienceClaim?: string | undefined
  /** A file path, a URL, or DISCOVER. */
  readonly keys: string
  /** File with the CAs that verify the key endpoint. If omitted, Node's default CAs do. */
  readonly ca?: string | undefined
  /** File with a bearer token for the key endpoint. */
  readonly fetchTokenFile?: string | undefined
  /** The claim that names the principal. */
  readonly claim: string
  /** The claim that lists the caller's groups. */
  readonly groupsClaim?: string | undefined
}

export const audienceClaimOf = ({ audienceClaim = 'aud' }: IssuerOptions): string => audienceClaim

/** The value of `keys` that selects OpenID Connect discovery. */
export const DISCOVER = 'discover'

/** Whether the keys come from the network instead of a file. */
export const isFetched = (keys: string): boolean => keys === DISCOVER || /^[a-z][a-z0-9+.-]+:\/\//i.test(keys)

export const discoveryUrl = (issuer: string): string => `${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`

/** Why keys must not be fetched from this URL, or null if they may. Never quotes the URL, which may hold a secret. */
export function fetchUrlProblem(text: string): string | null {
  if (!URL.canParse(text)) return 'must be an https URL'
  const { protocol, hostname, username, password } = new URL(text)
  if (username !== '' || password !== '') return 'must not contain a user name or password'
  if (protocol === 'https:') return null
  const loopback = /^(localhost|\[::1\]|127(\.\d+){3})$/.test(hostname)
  return protocol === 'http:' && loopback ? null : 'must be an https URL (http is allowed only on loopback)'
}

/** The settings that are invalid, each with a message to put after its name. */
export function issuerProblems(
  options: IssuerOptions,
): [field: Exclude<keyof IssuerOptions, 'name'>, problem: string][] {
  const { keys, issuer } = options
  if (!isFetched(keys))
    return (['ca', 'fetchTokenFile'] as const)
      .filter((field) => options[field] !== undefined)
      .map((field) => [field, `has no effect on a key file: remove it, or set the keys to a URL or "${DISCOVER}"`])
  if (keys !== DISCOVER) {
    const problem = fetchUrlProblem(keys)
    return problem === null ? [] : [['keys', problem]]
  }
  const problem = fetchUrlProblem(issuer) ?? (/[?#]/.test(issuer) ? 'must have no query or fragment' : null)
  return problem === null ? [] : [['issuer', `${problem} for discovery`]]
}
