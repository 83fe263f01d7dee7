/** The public keys of an issuer of tokens, out of a JWK set or PEM. Must never take a secret for a key, nor repeat what the file holds. */
import { createPublicKey, type JsonWebKey, type KeyObject } from 'node:crypto'
import { type PemFile, TlsFault } from '../tls/index.js'
import { ACCESS_LIMITS } from './limits.js'

export interface IssuerKey {
  readonly key: KeyObject
  /** Undefined: any token may be of it. */
  readonly kid: unknown
  /** The same for the same key, in whatever file. */
  readonly print: string
}

/** Throws TlsFault. */
export function issuerKeysOf(file: PemFile): readonly IssuerKey[] {
  const { text } = file
  const fault = (what: string) => new TlsFault(`${file.path}: ${what}`)
  if (text === '') throw fault('is empty')
  if (/PRIVATE KEY-----|"[dk]"\s*:/.test(text))
    throw fault("holds a private or shared key: give the issuer's public keys")
  let keys: IssuerKey[]
  try {
    keys = text.startsWith('{') ? ofJson(text) : ofPem(text)
  } catch {
    throw fault('is cut off, or damaged: a key cannot be read')
  }
  if (keys.length === 0) throw fault('holds no key for signatures: a JWK set ({"keys":[...]}) or PEM is expected')
  if (keys.length > ACCESS_LIMITS.issuerKeysMax) throw fault(`holds more than ${ACCESS_LIMITS.issuerKeysMax} keys`)
  return keys
}

/** Sets also hold keys for encryption, and may hold kinds that are not known here. */
function ofJson(text: string): IssuerKey[] {
  const parsed = JSON.parse(text) as JsonWebKey & { keys?: JsonWebKey[] }
  return (parsed.keys ?? [parsed])
    .filter(({ kty = '', use = 'sig' }) => ['RSA', 'EC', 'OKP'].includes(kty) && use === 'sig')
    .map((key) => issuerKey(createPublicKey({ key, format: 'jwk' }), key.kid))
}

function ofPem(text: string): IssuerKey[] {
  const blocks = text.split(/(?=-----BEGIN )/).filter((block) => block.startsWith('-----BEGIN '))
  return blocks.map((block) => issuerKey(createPublicKey(block), undefined))
}

function issuerKey(key: KeyObject, kid: unknown): IssuerKey {
  return { key, kid, print: key.export({ type: 'spki', format: 'der' }).toString('base64') }
}
