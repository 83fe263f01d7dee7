/** An OpenID Connect issuer on loopback, whose keys and responses a test controls. */
import { generateKeyPairSync, type KeyObject } from 'node:crypto'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createSecureServer } from 'node:https'
import { SignJWT } from 'jose'
import type { Test } from 'tap'
import type { IssuerOptions } from '#server/api/access/index.js'
import { listenOnFreePort } from '../../../support/listen.js'

export interface SigningKey {
  readonly kid: string
  readonly publicKey: KeyObject
  readonly privateKey: KeyObject
}

export const signingKey = (kid: string): SigningKey => ({ kid, ...generateKeyPairSync('ec', { namedCurve: 'P-256' }) })

export class MockIssuer {
  origin = ''
  issuer = ''
  keys = [signingKey('first')]
  readonly requests: { path: string; authorization: string | undefined }[] = []
  /** Replaces the normal responses. */
  respond: ((response: ServerResponse, path: string) => unknown) | null = null

  static async start(t: Test, tls?: { cert: string; key: string }): Promise<MockIssuer> {
    const mock = new MockIssuer()
    const listener = ({ url: path = '', headers }: IncomingMessage, response: ServerResponse) => {
      mock.requests.push({ path, authorization: headers.authorization })
      if (mock.respond !== null) mock.respond(response, path)
      else if (path === '/keys') response.end(mock.keySet)
      else response.end(JSON.stringify({ issuer: mock.issuer, jwks_uri: `${mock.origin}/keys` }))
    }
    const server = tls === undefined ? createServer(listener) : createSecureServer(tls, listener)
    const port = await listenOnFreePort(t, server)
    mock.origin = `${tls === undefined ? 'http' : 'https'}://127.0.0.1:${port}`
    mock.issuer = mock.origin
    return mock
  }

  get keySet(): string {
    return JSON.stringify({
      keys: this.keys.map(({ kid, publicKey }) => ({ ...publicKey.export({ format: 'jwk' }), kid })),
    })
  }

  options(more: Partial<IssuerOptions> = {}): IssuerOptions {
    return { issuer: this.issuer, audience: 'leasehold', keys: `${this.origin}/keys`, claim: 'sub', ...more }
  }

  token(claims: object = {}, { kid, privateKey } = this.keys[0]!, header: object = {}): Promise<string> {
    return new SignJWT({ iss: this.issuer, aud: 'leasehold', sub: 'alice', exp: 2 ** 32, ...claims })
      .setProtectedHeader({ alg: 'ES256', kid, ...header })
      .sign(privateKey)
  }
}
