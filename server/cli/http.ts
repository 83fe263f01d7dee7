/**
 * A thin wrapper around node:http for the commands: one request, one answer, of the first member that serves. It is repeated only while
 * nobody leads, which lasts for moments when a leader goes; then nothing was executed. Whatever goes wrong is a CliError: one clear line
 * and an exit code. Not `fetch`: that one gives up on an answer after five minutes, and a wait may last an hour.
 */
import { type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import { setTimeout as sleep } from 'node:timers/promises'
import { readTls, type TlsFiles, type TlsTexts, tlsFailure } from './clienttls.js'
import { CliError, EXIT } from './command.js'
import { seconds } from './output.js'
import { refusalOf } from './problem.js'

/** An answer may hold a page of events, each under 4 KiB. */
const ANSWER_BYTES_MAX = 16 * 1024 * 1024

/** Temporary Redirect: the same request at another place. Leadership may change twice before it gives up. */
const ELSEWHERE = 307
const HOPS_MAX = 3

/** Between two questions while nobody leads: as the members wish, within these bounds. */
const PAUSE_MS = { min: 100, max: 1_000 } as const

/** Nothing can have been executed: the member was not there, or turned the request away for itself. */
const AWAY: ReadonlySet<unknown> = new Set([
  ...['ECONNREFUSED', 'ENOTFOUND', 'EHOSTUNREACH', 'ENETUNREACH', 'EAI_AGAIN'],
  ...['NO_QUORUM', 'SHUTTING_DOWN'],
])

const IN_DOUBT = '; the request may or may not have been executed'

/** Whether a request that failed so may have had its effect: also where a proxy answered in the server's place. */
export function inDoubt(failure: CliError): boolean {
  if (failure.exitCode !== EXIT.unavailable) return false
  if (failure.body !== undefined) return (failure.body as { executed?: boolean }).executed !== false
  return failure.cause === undefined || failure.message.endsWith(IN_DOUBT)
}

export interface HttpClientOptions {
  /** Members of one cluster, one at least. */
  readonly urls: readonly string[]
  readonly clientName: string
  readonly timeoutMs: number
  readonly signal: AbortSignal
  readonly tls?: TlsFiles
  /** Asked for each request. */
  readonly credential?: (() => string) | undefined
}

export interface Query {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  /** Already percent-encoded. */
  readonly path: string
  readonly body?: unknown
  readonly headers?: Readonly<Record<string, string>>
  /** Comes on top of the client's timeout. */
  readonly waitMs?: number
  /** Statuses that are answers although they are no success. */
  readonly expect?: readonly number[]
}

export interface Answer<Body> {
  readonly status: number
  readonly body: Body
  /** The body as it came. */
  readonly text: string
}

export class HttpClient {
  readonly #options: HttpClientOptions
  #tls: Promise<TlsTexts> | null = null

  constructor(options: HttpClientOptions) {
    this.#options = options
  }

  /** Whether it shows who it is. */
  get identified(): boolean {
    return (this.#options.credential ?? this.#options.tls?.cert) !== undefined
  }

  /** While nobody leads it asks again, until the client's timeout. Throws CliError for refusals (exit code 1) and when no answer comes (3). */
  async ask<Body>(query: Query): Promise<Answer<Body>> {
    const { timeoutMs } = this.#options
    const signal = AbortSignal.any([this.#options.signal, AbortSignal.timeout(timeoutMs + (query.waitMs ?? 0))])
    const patientUntilMs = performance.now() + timeoutMs
    let cutOff = false
    for (;;) {
      try {
        return await this.#first(query, signal, (response, url) => answerOf<Body>(response, url, query.expect))
      } catch (error) {
        // A member that begins to serve, or ends, cuts off who asks just then. A read may be asked once more.
        const again: boolean = query.method === 'GET' && !cutOff && codeOf(error as CliError) === 'ECONNRESET'
        cutOff ||= again
        const pauseMs = again ? PAUSE_MS.min : pauseAfter(error as CliError)
        if (pauseMs === null || performance.now() + pauseMs > patientUntilMs) throw error
        // Whoever is interrupted meanwhile hears so from the next attempt, which ends at once.
        await sleep(pauseMs, undefined, { signal }).catch(() => {})
      }
    }
  }

  /** The bytes of an answer, as they come; cut off where its end does not come. Throws CliError. */
  async *bytes(path: string, headers: Readonly<Record<string, string>> = {}): AsyncGenerator<Uint8Array> {
    const query = { method: 'GET', path, headers } as const
    const { signal } = this.#options
    const opened = await this.#first(query, signal, async (response, url) => {
      const { statusCode = 0 } = response
      if (statusCode !== 200) throw refusalOf(statusCode, parseBody(await readAll(response)), url)
      return { response, url }
    })
    try {
      yield* opened.response as AsyncIterable<Uint8Array>
    } catch (error) {
      throw this.#failure(error as Error, opened.url, query, signal)
    }
  }

  /** The lines of a stream that ends when the server, or the signal, ends it. Throws CliError. */
  async *lines(path: string, headers: Readonly<Record<string, string>>): AsyncGenerator<string> {
    const text = new TextDecoder()
    let rest = ''
    try {
      for await (const chunk of this.bytes(path, headers)) {
        const lines = (rest + text.decode(chunk, { stream: true })).split('\n')
        rest = lines.pop() ?? ''
        if (rest.length > ANSWER_BYTES_MAX) throw new CliError(EXIT.unavailable, 'a line of the stream is too long')
        for (const line of lines) yield line.endsWith('\r') ? line.slice(0, -1) : line
      }
    } catch (error) {
      if (!this.#options.signal.aborted) throw error
    }
  }

  /** Goes on to the next member where nothing can have been executed at this one. Throws CliError. */
  async #first<T>(
    query: Query,
    signal: AbortSignal,
    take: (response: IncomingMessage, url: string) => Promise<T>,
  ): Promise<T> {
    let away: CliError | null = null
    for (const url of this.#options.urls) {
      try {
        return await take(await this.#follow(url, query, signal), url)
      } catch (error) {
        const failure = this.#failure(error as Error, url, query, signal)
        if (!AWAY.has(codeOf(failure))) throw failure
        // What one of them said is told rather than that one is not there.
        if (away === null || failure.body !== undefined) away = failure
      }
    }
    throw away
  }

  /** Members send changes that are the leader's on to it. */
  async #follow(url: string, query: Query, signal: AbortSignal): Promise<IncomingMessage> {
    let response = await this.#send(url, query, signal)
    for (let hops = 0; response.statusCode === ELSEWHERE && hops < HOPS_MAX; hops++) {
      const { location } = response.headers
      if (location === undefined || !URL.canParse(location)) break
      response.resume()
      const { origin, pathname, search } = new URL(location)
      if (this.#options.credential !== undefined && url.startsWith('https:') && !origin.startsWith('https:'))
        throw new CliError(EXIT.refused, `the leader is at ${origin}, and the credential is not sent on without TLS`)
      response = await this.#send(origin, { ...query, path: pathname + search }, signal)
    }
    return response
  }

  async #send(url: string, query: Query, signal: AbortSignal): Promise<IncomingMessage> {
    const target = new URL(url)
    this.#tls ??= readTls(this.#options.tls ?? {})
    const tls = await this.#tls
    const body = query.body === undefined ? null : JSON.stringify(query.body)
    return new Promise((resolve, reject) => {
      const send = target.protocol === 'https:' ? requestHttps : requestHttp
      const request = send(
        {
          protocol: target.protocol,
          hostname: target.hostname.replaceAll(/[[\]]/g, ''),
          port: target.port,
          path: target.pathname.replace(/\/$/, '') + query.path,
          method: query.method,
          agent: false,
          ...tls,
          signal,
          headers: {
            accept: 'application/json',
            'leasehold-client': this.#options.clientName,
            ...(this.#options.credential !== undefined && { authorization: `Bearer ${this.#options.credential()}` }),
            ...(body !== null && { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) }),
            ...query.headers,
          },
        },
        resolve,
      )
      request.on('error', reject)
      request.end(body)
    })
  }

  /** Why there is no answer, in words. */
  #failure(error: Error, url: string, { method, waitMs = 0 }: Query, signal: AbortSignal): CliError {
    if (error instanceof CliError) return error
    const executed = method === 'GET' ? '' : IN_DOUBT
    const failed = (text: string) => new CliError(EXIT.unavailable, text, undefined, { cause: error })
    if (this.#options.signal.aborted) return failed(`interrupted${executed}`)
    if (signal.aborted)
      return failed(`no answer from ${url} within ${seconds(this.#options.timeoutMs + waitMs)}${executed}`)
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ECONNREFUSED') return failed(`nothing listens at ${url}: start a server with "leasehold serve"`)
    if (code === 'ECONNRESET') return failed(`${url} closed the connection${executed}`)
    const aboutTls = tlsFailure(url, error)
    if (aboutTls !== null) return failed(aboutTls)
    return failed(`cannot reach ${url}: ${error.message || code}${AWAY.has(code) ? '' : executed}`)
  }
}

/** Of a problem document, or of the system. */
function codeOf({ body, cause }: CliError): unknown {
  return ((body ?? cause ?? {}) as { readonly code?: unknown }).code
}

/** How long to wait before asking again; null where that would be of no use, or might do something twice. */
function pauseAfter(failure: CliError): number | null {
  if (codeOf(failure) !== 'NO_QUORUM') return null
  const { retryAfterMs = 0 } = failure.body as { readonly retryAfterMs?: number }
  return Math.min(Math.max(retryAfterMs, PAUSE_MS.min), PAUSE_MS.max)
}

async function answerOf<Body>(response: IncomingMessage, url: string, expect: readonly number[] = []) {
  const { statusCode: status = 0 } = response
  const text = await readAll(response)
  const body = parseBody(text)
  if ((status < 200 || status >= 300) && !expect.includes(status)) throw refusalOf(status, body, url)
  return { status, body: body as Body, text }
}

async function readAll(response: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of response as AsyncIterable<Buffer>) {
    bytes += chunk.length
    if (bytes > ANSWER_BYTES_MAX) throw new Error(`the answer is over ${ANSWER_BYTES_MAX} bytes`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks).toString('utf8')
}

function parseBody(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}
