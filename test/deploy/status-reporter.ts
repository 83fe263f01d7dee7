/** Reports the statuses that nodes and storage would, so that Helm and the controllers proceed. It runs nothing. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { ControlPlane } from './control-plane.js'
import type { KubeObject } from './render.js'

const POLL_MS = 150
const READY = { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] }

export class StatusReporter {
  /** Namespaces in which new members stay pending. */
  readonly paused = new Set<string>()
  /** Every pod that the API server has admitted, by UID. */
  readonly pods = new Map<string, KubeObject>()
  readonly #plane: ControlPlane
  readonly #done: Promise<void>
  #stopped = false

  constructor(plane: ControlPlane) {
    this.#plane = plane
    this.#done = this.#run()
  }

  stop(): Promise<void> {
    this.#stopped = true
    return this.#done
  }

  async #run(): Promise<void> {
    // Requests fail while the API server restarts, and the next round repeats them.
    for (; !this.#stopped; await sleep(POLL_MS)) await this.#report().catch(() => {})
  }

  async #report(): Promise<void> {
    const plane = this.#plane
    const set = (kind: string, { metadata }: KubeObject, status: object) =>
      plane.request('PATCH', `/api/v1/namespaces/${metadata.namespace}/${kind}/${metadata.name}/status`, { status })
    const claims: KubeObject[] = (await plane.request('GET', '/api/v1/persistentvolumeclaims')).body.items
    const isPending = ({ metadata, status }: KubeObject) =>
      status.phase === 'Pending' && !this.paused.has(metadata.namespace!)
    for (const pod of (await plane.request('GET', '/api/v1/pods?fieldSelector=status.phase=Pending')).body.items) {
      this.pods.set(pod.metadata.uid, pod)
      if (!isPending(pod)) continue
      // As with most storage classes, a claim is bound only once a pod uses it.
      const used = (pod.spec.volumes ?? []).map((volume: KubeObject) => volume.persistentVolumeClaim?.claimName)
      const own = claims.filter(
        ({ metadata }) => metadata.namespace === pod.metadata.namespace && used.includes(metadata.name),
      )
      if (own.length < used.filter(Boolean).length) continue
      for (const claim of own.filter(isPending)) await set('persistentvolumeclaims', claim, { phase: 'Bound' })
      await set('pods', pod, pod.spec.restartPolicy === 'Always' ? READY : { phase: 'Succeeded' })
    }
  }
}
