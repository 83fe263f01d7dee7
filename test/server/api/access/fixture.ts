/** A real in-process server with a captured log, and helpers to call it with a given credential. */
import { writeFileSync } from 'node:fs'
import { type IncomingHttpHeaders, type IncomingMessage, request as plain } from 'node:http'
import { type RequestOptions, request as secure } from 'node:https'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { type Client, type ClientOptions, createClient } from '@leasehold/client'
import { ELECTION_TIMEOUT_MS } from '@leasehold/server/log'
import type { Test } from 'tap'
import { ServerTelemetry } from '#server/api/http/observability/telemetry.js'
import { parseRule } from '#server/cli/flags/role-rules.js'
import { createLogger } from '#server/cli/process/logger.js'
import { type RunningServer, type ServerConfig, startServer } from '#server/member/server.js'
import { inProcess, scratch } from '../../../support/process.js'
import { ignoreStalls } from '../../../support/stalls.js'
import { HANG_MS, waitFor } from '../../../support/until.js'

export interface HttpResult {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly text: string
  readonly body: ReturnType<typeof JSON.parse>
}

export const QUOTA = { bandwidths: [{ tokens: 1_000, perMs: 1_000 }] }

export class AccessFixture {
  readonly folder: string
  readonly #t: Test
  #server: RunningServer | null = null
  log = ''
  /** The admin key. */
  admin = ''
  /** The CA that the fixture's requests trust. */
  ca: string | undefined

  constructor(t: Test) {
    this.#t = t
    ignoreStalls(t)
    this.folder = scratch(t)
    t.teardown(() => this.stop())
  }

  /** Starts a server and enables authentication. */
  static async withAuth(t: Test, config: Partial<ServerConfig> = {}): Promise<AccessFixture> {
    const fixture = new AccessFixture(t)
    await fixture.start(config)
    await fixture.init()
    return fixture
  }

  get url(): string {
    return this.#server!.url.replace('0.0.0.0', '127.0.0.1')
  }

  /** Starts the server, or restarts it on the same data. */
  async start(config: Partial<ServerConfig> = {}): Promise<void> {
    await this.stop()
    const write = (line: string) => {
      this.log += line
    }
    this.#server = await startServer({
      memberId: 'n1',
      dataPath: join(this.folder, 'data'),
      address: { host: '127.0.0.1', port: 0 },
      version: '0',
      // The timeouts for a slow disk grow with it.
      electionTimeoutMs: ELECTION_TIMEOUT_MS.max,
      telemetry: new ServerTelemetry(createLogger({ level: 'debug', format: 'json', memberId: 'n1', write })),
      fatal: (error) => this.#t.error(error),
      ...config,
    })
  }

  async stop(): Promise<void> {
    // The server's timers do not keep the process alive, and closing can wait for one.
    const keepAlive = setTimeout(() => {}, 60_000)
    await this.#server?.close()
    clearTimeout(keepAlive)
  }

  async init(options: RequestOptions = {}): Promise<void> {
    this.admin = (await this.request(null, 'POST /v1/access/init', undefined, options)).body.key
  }

  /** Writes a file and returns its path. */
  file(name: string, content: string | Uint8Array): string {
    writeFileSync(join(this.folder, name), content)
    return join(this.folder, name)
  }

  /** `route` is a method and a path. Resolves when the response headers arrive. */
  open(
    credential: string | null,
    route: string,
    body?: unknown,
    options: RequestOptions = {},
  ): Promise<IncomingMessage> {
    const [method, path] = route.split(' ')
    const headers = {
      ...(credential !== null && { authorization: `Bearer ${credential}` }),
      ...(body !== undefined && { 'content-type': 'application/json' }),
      ...options.headers,
    }
    const send = this.url.startsWith('https') ? secure : plain
    return new Promise((resolve, reject) => {
      send(this.url + path, { method, ca: this.ca, agent: false, ...options, headers }, resolve)
        .on('error', reject)
        .end(JSON.stringify(body))
    })
  }

  async request(...args: Parameters<AccessFixture['open']>): Promise<HttpResult> {
    const response = await this.open(...args)
    const { statusCode: status = 0, headers } = response
    const all = await text(response)
    return { status, headers, text: all, body: all.startsWith('{') ? JSON.parse(all) : null }
  }

  /** Sends a request as admin. Throws unless the status is 200. */
  async asAdmin(route: string, body?: unknown): Promise<HttpResult['body']> {
    const answer = await this.request(this.admin, route, body)
    if (answer.status !== 200) throw new Error(`${route}: ${answer.text}`)
    return answer.body
  }

  /** Replaces the principal's rules, given in command-line syntax. */
  async allow(principal: string, ...rules: string[]): Promise<void> {
    await this.asAdmin(`PUT /v1/access/roles/${principal.replaceAll(/\W/g, '-')}`, {
      rules: rules.map(parseRule),
      principals: [principal],
    })
  }

  /** Creates a key. If rules are given, they replace the principal's. */
  async key(principal: string, ...rules: string[]): Promise<{ key: string; id: string }> {
    if (rules.length > 0) await this.allow(principal, ...rules)
    return this.asAdmin('POST /v1/access/keys', { principal })
  }

  client(options: Partial<ClientOptions>): Client {
    const client = createClient({ endpoints: [this.url], timeout: HANG_MS, ...options })
    this.#t.teardown(() => client.close())
    return client
  }

  cli(line: string, credential = this.admin) {
    return inProcess(line.split(' '), { LEASEHOLD_URL: this.url, LEASEHOLD_CREDENTIAL: credential })
  }
}

/** `waitFor`, with the condition's code as its name. */
export async function eventually(holds: () => boolean | Promise<boolean>): Promise<void> {
  await waitFor(String(holds), holds)
}
