/** The authentication flags of `serve`, other than those for TLS. */
import type { AuthOptions } from '../../member/auth-config.js'
import { fileFlag } from './tls.js'

const stringFlag = (value: string, env: string, help: string) => ({ type: 'string', value, env, help }) as const

export const accessFlags = {
  'access-init-file': fileFlag(
    'LEASEHOLD_ACCESS_INIT_FILE',
    'file with the initial admin API key; if authentication is disabled, enables it before serving any client',
  ),
  'access-rescue-file': fileFlag(
    'LEASEHOLD_ACCESS_RESCUE_FILE',
    'file with an API key to give admin, with full permissions, at this start; use it if all other keys are lost',
  ),
  'jwt-keys': fileFlag('LEASEHOLD_JWT_KEYS', 'public keys of the JWT issuer to trust (JWK set or PEM)'),
  'jwt-issuer': stringFlag('TEXT', 'LEASEHOLD_JWT_ISSUER', 'required iss claim of JWTs'),
  'jwt-audience': stringFlag('TEXT', 'LEASEHOLD_JWT_AUDIENCE', 'required aud claim of JWTs'),
  'jwt-claim': stringFlag('NAME', 'LEASEHOLD_JWT_CLAIM', 'JWT claim that names the principal (default: sub)'),
  'allowed-hosts': stringFlag(
    'NAME,...',
    'LEASEHOLD_ALLOWED_HOSTS',
    'host names, besides localhost, to accept in the Host and Origin headers',
  ),
} as const

type AccessSettings = { readonly [Name in keyof typeof accessFlags]: string | undefined }

const JWT = ['jwt-keys', 'jwt-issuer', 'jwt-audience'] as const

const allowedHosts = (settings: AccessSettings): string[] =>
  settings['allowed-hosts']?.split(',').map((host) => host.trim().toLowerCase()) ?? []

/** The settings must have passed `validateAccessSettings`. */
export function toAuthOptions(settings: AccessSettings): Pick<AuthOptions, 'allowedHosts' | 'issuer' | 'keyFile'> {
  const [keysPath, issuer, audience] = JWT.map((name) => settings[name])
  const kind = settings['access-rescue-file'] === undefined ? 'init' : 'rescue'
  const path = settings[`access-${kind}-file`]
  return {
    allowedHosts: allowedHosts(settings),
    ...(path !== undefined && { keyFile: { kind, path } }),
    ...(keysPath &&
      issuer &&
      audience && { issuer: { keysPath, issuer, audience, claim: settings['jwt-claim'] ?? 'sub' } }),
  }
}

/** Returns one message per problem. */
export function validateAccessSettings(settings: AccessSettings): string[] {
  const usesJwt = [...JWT, 'jwt-claim' as const].some((name) => settings[name] !== undefined)
  const why =
    'JWT authentication needs --jwt-keys, --jwt-issuer and --jwt-audience, or a JWT meant for another service would work here'
  return [
    ...JWT.filter((name) => usesJwt && !settings[name]).map((name) => `--${name} is missing: ${why}`),
    ...allowedHosts(settings)
      .filter((host) => !/^[a-z0-9_.-]+$/.test(host))
      .map((host) => `--allowed-hosts: expects names without scheme, port or *, not "${host}"`),
  ]
}
