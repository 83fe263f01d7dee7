/** Helpers for the tests of `leasehold run`: start runs against one server, and inspect leases and processes. */
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Server, type Started, startLeasehold } from '../../support/process.js'

export interface LeaseInfo {
  readonly token: number
  readonly holder: string
  readonly remainingMs: number
  readonly waiters: number
  readonly holders: readonly { readonly remainingMs: number }[]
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
    return startLeasehold(['run', name, '--url', this.#server().url, ...flags, '--', ...cmd], env)
  }

  async lease(name: string): Promise<LeaseInfo | null> {
    const response = await fetch(`${this.#server().url}/v1/leases/${name}`)
    return response.status === 200 ? ((await response.json()) as LeaseInfo) : null
  }

  async history(name: string): Promise<{ type: string; renewals: number; reason: string }[]> {
    const response = await fetch(`${this.#server().url}/v1/leases/${name}/history`)
    return ((await response.json()) as { events: { type: string; renewals: number; reason: string }[] }).events
  }
}

/** The given PIDs that are alive and not zombies. Linux only. */
export function alivePids(...pids: (string | number | undefined)[]): (string | number | undefined)[] {
  return pids.filter(
    (pid) => existsSync(`/proc/${pid}`) && !/\) [ZX]/.test(readFileSync(`/proc/${pid}/stat`, 'latin1')),
  )
}

export async function until(condition: () => unknown): Promise<void> {
  while (!(await condition())) await sleep(20)
}
