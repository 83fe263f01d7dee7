/**
 * Stays with a command that runs within a lease, until it has ended with all that it started: renews, passes signals on, and
 * ends it when the lease does. What is left behind when the command has ended may finish for a moment, and is then killed.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { Client, Lease } from '@leasehold/client'
import type { Io } from '../framework/command.js'
import type { GroupSignalProbe } from './group-signal-probe.js'
import type { ProcessTree } from './process-tree.js'
import type { Process } from './processes.js'
import { type Ear, Relay } from './signal-relay.js'
import { type Stage, Supervisor } from './supervise.js'
import type { Watchdog } from './watchdog.js'

/** So long may what the command left behind go on, before it is killed and the lease released. */
const LEFTOVERS_MS = 2_000
/** What is still there so long after it was killed waits for a disk, or belongs to another user. */
const KILLED_MS = 1_000
const LOOK_MS = { min: 5, max: 100 } as const
const CONFIRM_MS_MAX = 5_000
/** Whoever knows the token can do that, which is the command: it goes on without the lease, because it wants to. */
export const GIVEN_AWAY: ReadonlySet<string | null> = new Set(['released', 'transferred'])

export interface VigilOptions {
  readonly client: Client
  readonly lease: Lease
  readonly family: ProcessTree
  readonly guardian: Watchdog
  readonly ear: Ear
  readonly witness: GroupSignalProbe
  readonly nohup: boolean
  readonly io: Io
}

export class CommandMonitor {
  readonly #options: VigilOptions
  readonly #supervisor: Supervisor
  readonly #relay: Relay
  #givenAway = false

  constructor(options: VigilOptions) {
    const { client, lease, family, guardian, ear, io } = options
    this.#options = options
    const grant = {
      remainingMs: () => lease.remainingMs(),
      renew: () => lease.renew(),
      lostSignal: () => lease.lostSignal(),
      confirm: async () => {
        const seen = await client.get(lease.name, { timeout: CONFIRM_MS_MAX })
        // A renewal finds out why it has ended.
        if (seen?.token !== lease.token) await lease.renew()
      },
    }
    const group = {
      signal: (name: 'SIGTERM' | 'SIGKILL') => (name === 'SIGKILL' ? family.kill() : family.pass(name, false)),
      lasts: (remainingMs: number) => guardian.lasts(remainingMs),
    }
    this.#supervisor = new Supervisor(grant, group, lease.ttlMs, (stage) => io.err(said(stage, lease)))
    const woken = () => {
      this.#supervisor.woken()
      return this.#givenAway || this.#supervisor.stage !== 'killed'
    }
    this.#relay = new Relay({ ...options, woken })
    ear.heard = (signal) => this.#relay.heard(signal)
    // Before the supervisor hears of it, which would kill the command.
    lease.lostSignal().addEventListener('abort', () => {
      if (GIVEN_AWAY.has(lease.lost)) this.#giveAway()
    })
    this.#supervisor.start()
  }

  /** Resolves once nothing of the command is left: false where it had to be ended, because the lease was lost. */
  async until(ended: Promise<unknown>): Promise<boolean> {
    await ended
    if (!this.#givenAway) await this.#leftovers()
    return this.#givenAway || this.#supervisor.stage === 'held'
  }

  #giveAway(): void {
    this.#givenAway = true
    this.#supervisor.stop()
    void this.#options.guardian.close()
  }

  /** Stops renewing and signalling. Safe to call twice. */
  close(): void {
    this.#supervisor.stop()
    this.#relay.close()
  }

  /**
   * Those of the command that work on. One that ended by itself may leave servers behind, which have made themselves a session of their
   * own; nothing is left of one that was told to end.
   */
  readonly #rest = (): Process[] => {
    const { family } = this.#options
    return this.#relay.ending || this.#supervisor.stage !== 'held' ? family.members() : family.atHome()
  }

  async #leftovers(): Promise<void> {
    const { family, lease, io } = this.#options
    const killMs = performance.now() + LEFTOVERS_MS
    let told = false
    for (let pauseMs: number = LOOK_MS.min; ; pauseMs = Math.min(2 * pauseMs, LOOK_MS.max)) {
      const [one] = this.#rest()
      if (one === undefined) return
      const lateMs = performance.now() - killMs
      if (lateMs > 0 || this.#supervisor.stage === 'killed') family.kill(this.#rest)
      if (lateMs > KILLED_MS) {
        if (this.#supervisor.stage !== 'held') return
        if (!told) io.err(`leasehold: ${lease.name} is kept until process ${one.pid} ends, which cannot be killed\n`)
        told = true
      }
      await sleep(pauseMs)
    }
  }
}

function said(stage: Stage, lease: Lease): string {
  const did = stage === 'told' ? 'told the command to end (TERM)' : 'killed the command'
  const why = lease.lost === null ? `could not be renewed, ${lease.remainingMs()} ms left` : `is lost (${lease.lost})`
  return `leasehold: ${lease.name} ${why}: ${did}\n`
}
