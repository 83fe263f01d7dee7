/** Helpers for the tests of `leasehold run`: start runs against one server, and inspect leases and processes. */
import { readFileSync } from 'node:fs'
import { type Server, type Started, startLeasehold } from '../../../support/process.js'

export interface LeaseInfo {
  readonly token: number
  readonly holder: string
  readonly remainingMs: number
  readonly waiters: number
  readonly holders: readonly { readonly remainingMs: number }[]
}

export interface JobInfo {
  readonly status: string
  readonly failures: number
  readonly lastSuccess: string | null
  readonly lastError: { readonly error: string; readonly holder: string } | null
}

export class Runs {
  readonly #server: () => Server
  constructor(server: () => Server) {
    this.#server = server
  }

  start(name: string, flags: readonly string[], ...cmd: string[]): Started {
    return this.startIn({}, name, flags, ...cmd)
  }

  startIn(env: Readonly<Record<string, string>>, name: string, flags: readonly string[], ...cmd: string[]): Started {
    return startLeasehold(this.args(name, flags, ...cmd), env)
  }

  /** Unless `flags` sets a TTL, the lease outlasts the test. */
  args(name: string, flags: readonly string[], ...cmd: string[]): string[] {
    const ttl = flags.includes('--ttl') ? [] : ['--ttl', '1h']
    return ['run', name, '--url', this.#server().url, ...ttl, ...flags, '--', ...cmd]
  }

  async lease(name: string): Promise<LeaseInfo | null> {
    const response = await fetch(`${this.#server().url}/v1/leases/${name}`)
    return response.status === 200 ? ((await response.json()) as LeaseInfo) : null
  }

  async job(name: string): Promise<JobInfo | null> {
    const response = await fetch(`${this.#server().url}/v1/jobs/${name}`)
    return response.status === 200 ? ((await response.json()) as JobInfo) : null
  }

  async history(name: string): Promise<{ type: string; renewals: number; reason: string }[]> {
    const response = await fetch(`${this.#server().url}/v1/leases/${name}/history`)
    return ((await response.json()) as { events: { type: string; renewals: number; reason: string }[] }).events
  }
}

type Pid = string | number | undefined

/** The state of a process, as in ps(1): T if it is stopped, Z for a zombie, X if it is gone. Linux only. */
export function processState(pid: Pid): string {
  try {
    return /\) (\w)/.exec(readFileSync(`/proc/${pid}/stat`, 'latin1'))![1]!
  } catch {
    return 'X'
  }
}

/** The given PIDs that are alive and not zombies. */
export function alivePids(...pids: Pid[]): Pid[] {
  return pids.filter((pid) => !'ZX'.includes(processState(pid)))
}
