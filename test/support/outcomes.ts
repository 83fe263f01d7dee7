/** Records outcomes through the HTTP API, as a client would. */

/** Sends a request, given as a method and a path, and returns the body of a successful response. */
export type Send = (route: string, body?: unknown) => Promise<ReturnType<typeof JSON.parse>>

export const leaseUrl = (name: string, action = ''): string => `/v1/leases/${encodeURIComponent(name)}${action}`

export const sendTo =
  (url: string): Send =>
  async (route, body) => {
    const [method = '', path = ''] = route.split(' ')
    const content = body !== undefined && {
      body: JSON.stringify(body),
      headers: { 'content-type': 'application/json' },
    }
    const response = await fetch(url + path, { method, ...content })
    if (!response.ok) throw new Error(`${route}: ${await response.text()}`)
    return response.json()
  }

export const SUCCEEDED = { runs: 1 }
export const failed = (error: string, more = {}) => ({ runs: 1, failures: 1, error, ...more })

/** Terminal escapes, a line break, a bidirectional override, and the syntax of Prometheus labels. */
export const HOSTILE_TEXT = 'E\x1b[31m\r\nforged 1\u202e"}\\'

export class Outcomes {
  readonly #send: Send
  constructor(send: Send) {
    this.#send = send
  }

  /** Acquires the lease, by default for a job, and returns the fencing token. */
  async start(name: string, more = {}): Promise<number> {
    const body = { holder: 'web-1', ttlMs: 600_000, record: 'job', ...more }
    return (await this.#send(`PUT ${leaseUrl(name)}`, body)).token
  }

  async report(name: string, token: number, report: object): Promise<void> {
    await this.#send(`POST ${leaseUrl(name, '/renew')}`, { token, ...report })
  }

  async end(name: string, token: number, report = {}): Promise<void> {
    await this.#send(`POST ${leaseUrl(name, '/release')}`, { token, ...report })
  }

  async run(name: string, report: object, more = {}): Promise<void> {
    await this.end(name, await this.start(name, more), report)
  }

  /** Starts a group of three partitions: 0 works, 1 has no holder, and 2 fails and has a hanging call. */
  async startGroup(name: string, error = 'TypeError', message = 'bad row'): Promise<void> {
    const start = (holder: string) => this.start(name, { record: 'partition', slots: 3, holder })
    const [first, second, third] = [await start('relay-1'), await start('relay-1'), await start('relay-2')]
    await this.report(name, first, SUCCEEDED)
    await this.end(name, second, SUCCEEDED)
    await this.report(name, third, { runs: 3, failures: 3, error, message })
    await this.#send(`POST ${leaseUrl(name, '/hang')}`, { slot: 2, token: third, ttlMs: 600_000 })
  }
}
