/**
 * Signals on their way to the command. It is in the same process group as `leasehold run`, as if the shell had started it: so the
 * terminal reaches it by itself, and what reaches `run` alone is passed on. Nothing is delivered twice.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { isatty } from 'node:tty'
import type { GroupSignalProbe } from './group-signal-probe.js'
import type { ProcessTree } from './process-tree.js'
import { processOf, treats } from './processes.js'

/** Not STOP and KILL, which nobody can pass on. */
const PASSED: readonly NodeJS.Signals[] = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2']
/** Those that ask for an end. */
export const ENDING: ReadonlySet<NodeJS.Signals> = new Set(['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'])
/** A process that no shell would ever wake is not stopped: it is found awake after so long. */
const STOPPED_AFTER_MS = 100

/** Hears signals from beginning to end, so that none falls between the wait and the command. */
export class Ear {
  heard: (signal: NodeJS.Signals) => void = () => undefined
  readonly #signals: readonly NodeJS.Signals[]
  readonly #listener = (signal: NodeJS.Signals) => this.heard(signal)

  constructor() {
    // A terminal tells everybody by itself that its window has changed.
    this.#signals = [0, 1, 2].some(isatty) ? PASSED : [...PASSED, 'SIGWINCH']
    for (const signal of this.#signals) process.on(signal, this.#listener)
  }

  close(): void {
    for (const signal of this.#signals) process.off(signal, this.#listener)
  }
}

export interface RelayOptions {
  readonly family: ProcessTree
  readonly witness: GroupSignalProbe
  /** Started by nohup: hang-ups are none of its business. */
  readonly nohup: boolean
  /** This process stood still. False: the command may not go on. */
  woken(): boolean
}

export class Relay {
  /** Whether an end was asked for. */
  ending = false
  readonly #options: RelayOptions
  readonly #judging = new Set<NodeJS.Signals>()
  readonly #stop = (signal: NodeJS.Signals) => this.heard(signal)
  readonly #wake = () => void this.#options.woken()

  constructor(options: RelayOptions) {
    this.#options = options
    process.on('SIGTSTP', this.#stop)
    process.on('SIGCONT', this.#wake)
  }

  close(): void {
    process.off('SIGTSTP', this.#stop)
    process.off('SIGCONT', this.#wake)
  }

  heard(signal: NodeJS.Signals): void {
    if (signal === 'SIGHUP' && this.#options.nohup) return
    if (ENDING.has(signal)) this.ending = true
    // One that comes again at once is the same one: sent to this process first, and then to its group.
    if (this.#judging.has(signal)) return
    this.#judging.add(signal)
    void this.#options.witness.saw(signal).then((got) => {
      this.#judging.delete(signal)
      if (signal === 'SIGTSTP') void this.#standStill(got)
      else this.#options.family.pass(signal, got, signal === 'SIGHUP' ? whoHangsUp() : undefined)
    })
  }

  /** Ctrl-Z. The guardian watches the lease meanwhile. */
  async #standStill(got: boolean): Promise<void> {
    const { family, witness, woken } = this.#options
    family.pause(got)
    process.off('SIGTSTP', this.#stop)
    const awake = new Promise((resolve) => process.once('SIGCONT', resolve))
    process.kill(process.pid, 'SIGTSTP')
    await Promise.race([awake, sleep(STOPPED_AFTER_MS)])
    process.on('SIGTSTP', this.#stop)
    witness.wake()
    if (woken()) family.resume()
  }
}

/**
 * Whom a hang-up concerns that came to this process alone. Where it leads its session the terminal is gone, and all go. Else it means
 * "read your configuration again", and whoever does not know that goes on: Node forgets at its start whether it was
 * told to ignore hang-ups, and so the command cannot inherit it.
 */
function whoHangsUp(): ((pid: number) => boolean) | undefined {
  const self = processOf(process.pid)
  if (self === null || self.session === 0 || self.session === self.pid) return undefined
  return (pid) => treats(pid, 'SIGHUP', 'handles')
}
