/** The flags of `serve` that say who may come in, beside those of TLS. */
import type { AuthOptions } from '../../member/auth-config.js'
import { fileFlag } from './tls.js'

const text = (value: string, env: string, help: string) => ({ type: 'string', value, env, help }) as const

export const accessFlags = {
  'access-init-file': fileFlag(
    'LEASEHOLD_ACCESS_INIT_FILE',
    'holds the first key of admin: switches access on where it is off, and nobody is served before',
  ),
  'access-rescue-file': fileFlag(
    'LEASEHOLD_ACCESS_RESCUE_FILE',
    'holds a key that admin gets at this start, with every right: for when all others are lost',
  ),
  'jwt-keys': fileFlag('LEASEHOLD_JWT_KEYS', 'the public keys of an issuer whose tokens are taken (a JWK set, or PEM)'),
  'jwt-issuer': text('TEXT', 'LEASEHOLD_JWT_ISSUER', 'the iss of its tokens'),
  'jwt-audience': text('TEXT', 'LEASEHOLD_JWT_AUDIENCE', 'the aud of those that are meant for this cluster'),
  'jwt-claim': text('NAME', 'LEASEHOLD_JWT_CLAIM', 'the claim that names the principal (default: sub)'),
  'allowed-hosts': text(
    'NAME,...',
    'LEASEHOLD_ALLOWED_HOSTS',
    'names beside localhost that may stand in Host, and whose web pages may ask',
  ),
} as const

export type AccessWish = { readonly [Name in keyof typeof accessFlags]: string | undefined }

const JWT = ['jwt-keys', 'jwt-issuer', 'jwt-audience'] as const

const hostsOf = (wish: AccessWish): string[] =>
  wish['allowed-hosts']?.split(',').map((host) => host.trim().toLowerCase()) ?? []

/** What accessFaults has nothing against. */
export function accessOf(wish: AccessWish): Pick<AuthOptions, 'allowedHosts' | 'issuer' | 'keyFile'> {
  const [keysPath, issuer, audience] = JWT.map((name) => wish[name])
  const kind = wish['access-rescue-file'] === undefined ? 'init' : 'rescue'
  const path = wish[`access-${kind}-file`]
  return {
    allowedHosts: hostsOf(wish),
    ...(path !== undefined && { keyFile: { kind, path } }),
    ...(keysPath &&
      issuer &&
      audience && { issuer: { keysPath, issuer, audience, claim: wish['jwt-claim'] ?? 'sub' } }),
  }
}

/** What is wrong, one sentence each. */
export function accessFaults(wish: AccessWish): string[] {
  const tokens = [...JWT, 'jwt-claim' as const].some((name) => wish[name] !== undefined)
  const why = 'without keys, issuer and audience, any service that is sent a token could use it here'
  return [
    ...JWT.filter((name) => tokens && !wish[name]).map((name) => `--${name} is missing: ${why}`),
    ...hostsOf(wish)
      .filter((host) => !/^[a-z0-9_.-]+$/.test(host))
      .map((host) => `--allowed-hosts: expects names without scheme, port or *, not "${host}"`),
  ]
}
