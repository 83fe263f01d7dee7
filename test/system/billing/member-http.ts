/** An HTTP API for the member of a test cluster, which serves only sessions itself. */
import { LeaseholdError } from '@leasehold/client'
import type { TestCluster } from '@leasehold/client/testing'
import type { LightMyRequestResponse } from 'fastify'
import { createApp } from '../../support/member.js'

export type Method = 'GET' | 'PUT' | 'PATCH' | 'POST' | 'DELETE'

export class MemberHttp {
  readonly #cluster: TestCluster
  #served: Awaited<ReturnType<typeof createApp>> | null = null

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
  }

  async inject(method: Method, url: string, payload?: object): Promise<LightMyRequestResponse> {
    const cluster = this.#cluster
    const { replica, machine } = cluster.member!
    this.#served ??= await cluster.until(createApp({ replica, clock: machine, random: cluster.random }))
    return cluster.until(this.#served.app.inject({ method, url, ...(payload && { payload }) }))
  }

  /** Returns the response's body, or throws its problem as the client would. */
  async request(method: Method, url: string, payload?: object) {
    const response = await this.inject(method, url, payload)
    const body = response.body === '' ? {} : response.json()
    if (response.statusCode >= 400) throw new LeaseholdError(body.code, body.detail, { executed: 'no' })
    return body
  }

  /** Call before the member restarts. */
  async close(): Promise<void> {
    if (this.#served === null) return
    await this.#cluster.until(this.#served.services.close())
    this.#served = null
  }
}
