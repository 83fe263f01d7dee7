/**
 * Forwards signals to the command, each exactly once. The command shares the process group of `leasehold run`, so
 * terminal signals reach it directly; only signals sent to `run` alone are forwarded.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { isatty } from 'node:tty'
import type { GroupSignalProbe } from './group-signal-probe.js'
import type { ProcessTree } from './process-tree.js'
import { hasDisposition, readProcess } from './processes.js'

/** SIGSTOP and SIGKILL cannot be caught, so they cannot be forwarded. */
const FORWARDED_SIGNALS: readonly NodeJS.Signals[] = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2']
/** Signals that request termination. */
export const TERMINATING_SIGNALS: ReadonlySet<NodeJS.Signals> = new Set(['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'])
/** The kernel discards SIGTSTP in an orphaned process group. If no SIGCONT arrives within this time, assume that. */
const STOPPED_AFTER_MS = 100

/** Listens for signals for the whole run, so that none is missed between the acquire and the command's start. */
export class SignalListener {
  onSignal: (signal: NodeJS.Signals) => void = () => undefined
  readonly #signals: readonly NodeJS.Signals[]
  readonly #listener = (signal: NodeJS.Signals) => this.onSignal(signal)

  constructor() {
    // A terminal sends SIGWINCH to the whole group itself.
    this.#signals = [0, 1, 2].some(isatty) ? FORWARDED_SIGNALS : [...FORWARDED_SIGNALS, 'SIGWINCH']
    for (const signal of this.#signals) process.on(signal, this.#listener)
  }

  close(): void {
    for (const signal of this.#signals) process.off(signal, this.#listener)
  }
}

export interface SignalRelayDeps {
  readonly tree: ProcessTree
  readonly probe: GroupSignalProbe
  /** Started by nohup, so SIGHUP is ignored. */
  readonly nohup: boolean
  /** Called when this process resumes after being stopped. Returns false if the command must not resume. */
  onResume(): boolean
}

export class SignalRelay {
  /** The terminating signals that were received. */
  readonly terminatingSignals = new Set<NodeJS.Signals>()
  readonly #options: SignalRelayDeps
  readonly #probing = new Set<NodeJS.Signals>()
  readonly #stop = (signal: NodeJS.Signals) => this.handle(signal)
  readonly #wake = () => void this.#options.onResume()

  constructor(options: SignalRelayDeps) {
    this.#options = options
    process.on('SIGTSTP', this.#stop)
    process.on('SIGCONT', this.#wake)
  }

  close(): void {
    process.off('SIGTSTP', this.#stop)
    process.off('SIGCONT', this.#wake)
  }

  handle(signal: NodeJS.Signals): void {
    if (signal === 'SIGHUP' && this.#options.nohup) return
    if (TERMINATING_SIGNALS.has(signal)) this.terminatingSignals.add(signal)
    // An immediate repeat is the same signal, sent first to this process and then to its group.
    if (this.#probing.has(signal)) return
    this.#probing.add(signal)
    void this.#options.probe.groupReceived(signal).then((groupReceived) => {
      this.#probing.delete(signal)
      if (signal === 'SIGTSTP') void this.#suspend(groupReceived)
      else this.#options.tree.forward(signal, groupReceived, signal === 'SIGHUP' ? hangupFilter() : undefined)
    })
  }

  /** Handles Ctrl-Z. The watchdog enforces the lease while this process is stopped. */
  async #suspend(groupReceived: boolean): Promise<void> {
    const { tree, probe, onResume } = this.#options
    tree.pause(groupReceived)
    process.off('SIGTSTP', this.#stop)
    const awake = new Promise((resolve) => process.once('SIGCONT', resolve))
    process.kill(process.pid, 'SIGTSTP')
    await Promise.race([awake, sleep(STOPPED_AFTER_MS)])
    process.on('SIGTSTP', this.#stop)
    probe.resume()
    if (onResume()) tree.resume()
  }
}

/**
 * Selects the recipients of a SIGHUP that was sent only to this process. If this process is the session leader, the
 * terminal is gone and all processes get it (undefined). Otherwise it means "reload", and only processes with a handler
 * get it: Node resets an ignored SIGHUP at startup, so the command could not inherit that disposition.
 */
function hangupFilter(): ((pid: number) => boolean) | undefined {
  const self = readProcess(process.pid)
  if (self === null || self.session === 0 || self.session === self.pid) return undefined
  return (pid) => hasDisposition(pid, 'SIGHUP', 'handles')
}
