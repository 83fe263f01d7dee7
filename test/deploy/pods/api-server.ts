/** The parts of the Kubernetes API that pods use: stored objects, service-account tokens, and the keys that verify them. */
import { generateKeyPairSync, sign } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { CertificateAuthority } from '#server/net/tls/certificate-authority.js'
import type { KubeObject } from '../render.js'
import { assertSupported } from './fields.js'
import { DOMAIN, NAMESPACE } from './network.js'

const ISSUER = `https://kubernetes.default.svc.${DOMAIN}`

export class ApiServer {
  readonly #objects = new Map<string, KubeObject>()
  readonly #keys = generateKeyPairSync('ec', { namedCurve: 'P-256' })

  /** Serves the signing key, StatefulSets and ConfigMaps to callers with a token. Resolves with the loopback port. */
  async listen(readyReplicas: () => number): Promise<number> {
    const authority = new CertificateAuthority('kubernetes')
    this.put({
      apiVersion: 'v1',
      kind: 'ConfigMap',
      metadata: { name: 'kube-root-ca.crt' },
      data: { 'ca.crt': authority.cert },
    })
    const keys = [{ ...this.#keys.publicKey.export({ format: 'jwk' }), alg: 'ES256', use: 'sig', kid: 'key' }]
    const server = createServer(authority.issue('kubernetes.default.svc'), async (request, response) => {
      const { method, url = '', headers } = request
      if (headers.authorization === undefined) return void response.writeHead(403).end()
      if (url === '/openid/v1/jwks')
        return void response
          .writeHead(200, { 'content-type': 'application/jwk-set+json' })
          .end(JSON.stringify({ keys }))
      if (method === 'PATCH') this.put((await json(request)) as KubeObject)
      const [, resource, name = ''] = /\/(statefulsets|configmaps)\/([^?]+)/.exec(url) ?? []
      const object = this.find(resource === 'statefulsets' ? 'StatefulSet' : 'ConfigMap', name)
      response
        .writeHead(object ? 200 : 404)
        .end(JSON.stringify({ ...object, status: { readyReplicas: readyReplicas() } }))
    })
    await once(server.listen(0, '127.0.0.1').unref(), 'listening')
    return (server.address() as AddressInfo).port
  }

  /** Throws if the runner does not support the object. */
  put(object: KubeObject): void {
    assertSupported(object)
    this.#objects.set(`${object.kind}/${object.metadata.name}`, object)
  }

  delete({ kind, metadata }: KubeObject): void {
    this.#objects.delete(`${kind}/${metadata.name}`)
  }

  find(kind: string, name: string): KubeObject | undefined {
    return this.#objects.get(`${kind}/${name}`)
  }

  /** Throws if the object is absent. Kubernetes would leave the pod that needs it waiting. */
  get(kind: string, name: string): KubeObject {
    const object = this.find(kind, name)
    if (object === undefined) throw new Error(`there is no ${kind} ${name}`)
    return object
  }

  list(kind: string): readonly KubeObject[] {
    return [...this.#objects.values()].filter((object) => object.kind === kind)
  }

  token(account: string, audience = ISSUER, lifetimeSeconds = 3_600): string {
    const iat = Math.floor(Date.now() / 1_000)
    const sub = `system:serviceaccount:${NAMESPACE}:${account}`
    const parts = [
      { alg: 'ES256', kid: 'key' },
      { iss: ISSUER, sub, aud: [audience], iat, exp: iat + lifetimeSeconds },
    ]
    const signed = parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
    const signature = sign('sha256', Buffer.from(signed), { key: this.#keys.privateKey, dsaEncoding: 'ieee-p1363' })
    return `${signed}.${signature.toString('base64url')}`
  }
}
