/** One member of a chaos cluster: a real server process with its own data directory. */
import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { startLeasehold } from '../../support/process.js'
import { killAtExit } from './exit-hooks.js'
import type { WallClock } from './wall-clock.js'

const READY_MS_MAX = 90_000
const OUTPUT_CHARS_MAX = 16_384
const HTTP_TIMEOUT_MS = 500
const WRITE_TIMEOUT_MS = 5_000

export interface ChaosMemberOptions {
  /** Starts at 1. */
  readonly number: number
  readonly dataPath: string
  /** The file that the output of all its processes is appended to. */
  readonly logPath: string
  /** The URL that clients connect to. */
  readonly url: string
  readonly flags: readonly string[]
  /** A command prefix, such as `ip netns exec NAME`. */
  readonly commandPrefix: readonly string[]
  readonly clock: WallClock
}

export class ChaosMember {
  readonly number: number
  readonly name: string
  readonly url: string
  readonly dataPath: string
  readonly clock: WallClock
  /** Set while an injected fault may make the process exit. */
  mayExit = false
  /** Exit status and last output for each exit that no fault explains. */
  readonly unexpectedExits: string[] = []
  readonly #options: ChaosMemberOptions
  #child: ChildProcess | null = null
  #output = ''
  #probes = 0

  constructor(options: ChaosMemberOptions) {
    this.#options = options
    this.number = options.number
    this.name = `n${options.number}`
    this.url = options.url
    this.dataPath = options.dataPath
    this.clock = options.clock
  }

  get alive(): boolean {
    return this.#child !== null && this.#child.exitCode === null && this.#child.signalCode === null
  }

  get pid(): number {
    return this.#child!.pid!
  }

  start(): void {
    const { flags, commandPrefix, dataPath, logPath, clock } = this.#options
    const args = ['serve', '--name', this.name, '--data', dataPath, ...flags]
    const { child } = startLeasehold(args, clock.env, { wrapper: commandPrefix, nodeFlags: clock.nodeFlags })
    this.#child = child
    killAtExit(child)
    this.mayExit = false
    const keep = (data: string) => {
      appendFileSync(logPath, data)
      this.#output = (this.#output + data).slice(-OUTPUT_CHARS_MAX)
    }
    child.stdout!.on('data', keep)
    child.stderr!.on('data', keep)
    child.once('close', (code, signal) => {
      if (!this.mayExit)
        this.unexpectedExits.push(`${this.name} exited unexpectedly (${code ?? signal}): ${this.#output.slice(-2_000)}`)
    })
  }

  /** Waits until `/readyz` succeeds. */
  async ready(): Promise<void> {
    const endMs = performance.now() + READY_MS_MAX
    while (performance.now() < endMs && this.alive) {
      if ((await this.#get('/readyz', WRITE_TIMEOUT_MS))?.ok) return
      await sleep(30)
    }
    throw new Error(`${this.name} did not become ready: ${this.#output.slice(-2_000)}`)
  }

  /** The leader according to this member, or null if it does not respond or knows of none. */
  async leader(): Promise<string | null> {
    return (await this.status()).leader ?? null
  }

  /** The member's view of the cluster. Empty if it does not respond. */
  async status(): Promise<{ readonly leader?: string | null; readonly term?: number }> {
    const response = await this.#get('/v1/cluster')
    return response?.ok ? ((await response.json().catch(() => ({}))) as object) : {}
  }

  /** Acquires a new lease through this member, and returns whether that succeeded. */
  async acceptsWrite(timeoutMs = WRITE_TIMEOUT_MS): Promise<boolean> {
    const path = `/v1/leases/probe-${this.name}-${++this.#probes}`
    return (await this.#send('PUT', path, { holder: 'probe', ttlMs: 100 }, timeoutMs))?.ok === true
  }

  /** Returns whether the key's bucket admitted the take. */
  async take(quota: string, key: string, cost: number): Promise<boolean> {
    return (await this.#send('POST', `/v1/quotas/${quota}/take`, { key, cost }))?.ok === true
  }

  /** The tokens that a key has left, or null if the member cannot read them now. */
  async remaining(quota: string, key: string): Promise<number | null> {
    const response = await this.#get(`/v1/quotas/${quota}/keys/${key}`)
    const body = response?.ok ? await response.json().catch(() => null) : null
    return (body as { remaining: number } | null)?.remaining ?? null
  }

  /** Returns whether the write succeeded. Rejects if the quota is invalid. */
  async setQuota(name: string, spec: object): Promise<boolean> {
    const response = await this.#send('PUT', `/v1/quotas/${name}`, spec)
    const body = await response?.text().catch(() => '')
    if (response?.status === 400) throw new Error(`quota ${name} is invalid: ${body}`)
    return response?.ok === true
  }

  /** Asks this member, the leader, to hand over. Rejects unless it does. */
  async transferLeadership(to: ChaosMember): Promise<void> {
    const response = await this.#send('POST', '/v1/cluster/transfer', { to: to.name })
    if (response?.ok) return
    throw new Error(
      `${this.name} did not transfer leadership to ${to.name}: ${(await response?.text()) ?? 'no answer'}`,
    )
  }

  /** The member's cluster status and the tail of its log, for debugging. */
  async diagnostics(): Promise<string> {
    const view = (await (await this.#get('/v1/cluster'))?.text()) ?? 'no answer'
    return `${view}\n${this.#output.slice(-3_000)}`
  }

  #get(path: string, timeoutMs = HTTP_TIMEOUT_MS): Promise<Response | null> {
    return fetch(`${this.url}${path}`, { signal: AbortSignal.timeout(timeoutMs) }).catch(() => null)
  }

  #send(method: string, path: string, body: object, timeoutMs = WRITE_TIMEOUT_MS): Promise<Response | null> {
    const request = { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    return fetch(`${this.url}${path}`, { ...request, signal: AbortSignal.timeout(timeoutMs) }).catch(() => null)
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    if (this.alive) process.kill(this.pid, signal)
  }

  async end(signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    if (!this.alive) return
    this.mayExit = true
    const closed = once(this.#child!, 'close')
    process.kill(this.pid, 'SIGCONT')
    process.kill(this.pid, signal)
    await closed
  }

  /** Waits up to `withinMs` for the process to exit, and returns whether it did. */
  async waitForExit(withinMs: number): Promise<boolean> {
    const endMs = performance.now() + withinMs
    while (this.alive && performance.now() < endMs) await sleep(20)
    return !this.alive
  }
}
