/** Turns a pod that the API server has admitted into command lines for this machine, with its volumes as folders. */
import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { ControlPlane } from './control-plane.js'
import type { KubeObject } from './render.js'

type Fields = KubeObject['spec']

export interface LocalCommand {
  readonly args: readonly string[]
  readonly env: Readonly<Record<string, string>>
}

export class LocalPod {
  readonly #plane: ControlPlane
  readonly #pod: KubeObject
  readonly #folder: string
  /** The variables of the ConfigMaps that the containers refer to. */
  readonly #variables: Record<string, string> = {}

  constructor(plane: ControlPlane, pod: KubeObject, scratch: string) {
    this.#plane = plane
    this.#pod = pod
    this.#folder = mkdtempSync(join(scratch, 'pod-'))
  }

  /** The folder that holds a volume. */
  path(volume: string): string {
    return join(this.#folder, volume)
  }

  /** Writes or refreshes the volumes from the API server, as the kubelet does. */
  async mount(): Promise<void> {
    for (const volume of this.#pod.spec.volumes) {
      mkdirSync(this.path(volume.name), { recursive: true })
      for (const source of volume.projected?.sources ?? [volume])
        for (const [file, content] of await this.#filesOf(source))
          writeFileSync(join(this.path(volume.name), file), content)
    }
    for (const { configMapRef } of this.#pod.spec.containers.flatMap(({ envFrom = [] }: Fields) => envFrom))
      for (const [name, value] of await this.#filesOf({ configMap: configMapRef }))
        this.#variables[name] = String(value)
  }

  /** The command of each container, in the order in which they start. `addresses` maps the cluster's to local ones. */
  commands(addresses: Readonly<Record<string, string>>): LocalCommand[] {
    const { initContainers = [], containers } = this.#pod.spec
    return [...initContainers, ...containers].map(({ args, env, volumeMounts }: Fields) => {
      const localize = (text: string): string => {
        const mount = volumeMounts.find(({ mountPath }: Fields) => new RegExp(`(^|=)${mountPath}(/|$)`).test(text))
        if (mount !== undefined) return text.replace(mount.mountPath, this.path(mount.name))
        return Object.entries(addresses).reduce((result, [from, to]) => result.replace(from, to), text)
      }
      const variables = Object.fromEntries(
        env.map(({ name, value = this.#pod.metadata.name }: Fields) => [name, localize(value)]),
      )
      const expand = (arg: string) => arg.replace(/\$\((\w+)\)/g, (_, name) => variables[name])
      return { args: args.map((arg: string) => localize(expand(arg))), env: { ...this.#variables, ...variables } }
    })
  }

  async #filesOf({ secret, configMap, serviceAccountToken: token }: Fields): Promise<[string, string | Buffer][]> {
    const base = `/api/v1/namespaces/${this.#pod.metadata.namespace}`
    if (token !== undefined) {
      const spec = { audiences: token.audience && [token.audience], expirationSeconds: token.expirationSeconds }
      const path = `${base}/serviceaccounts/${this.#pod.spec.serviceAccountName}/token`
      return [[token.path, (await this.#plane.request('POST', path, { spec })).body.status.token]]
    }
    if (secret === undefined && configMap === undefined) return []
    const path = secret ? `${base}/secrets/${secret.secretName}` : `${base}/configmaps/${configMap.name}`
    const { status, body } = await this.#plane.request('GET', path)
    if (status === 404 && (secret ?? configMap).optional) return []
    const { data = {} } = body
    const items: Fields[] = (secret ?? configMap).items ?? Object.keys(data).map((key) => ({ key, path: key }))
    return items.map(({ key, path }) => [path, Buffer.from(data[key], secret ? 'base64' : 'utf8')])
  }
}
