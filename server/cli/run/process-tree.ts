/**
 * All that a command has started: its children and theirs, also those that have left its process group or session, or lost
 * their parents. They are found by descent, and by a mark in their environment. Signals go to each of them by its own id,
 * never to a whole group: the group is the shell's as well, which started the command.
 */
import { carries, type Process, processes } from './processes.js'

/** How often new ones are looked for while the others stand still: each time fewer can have been started. */
const ROUNDS_MAX = 100

export interface Kin {
  /** Of the command itself. */
  readonly pid: number
  /** When it was started: nobody who is older belongs to it. */
  readonly started: number
  /** Stands in the environment of all that it starts. */
  readonly mark: string
  /** The command's process group and session when it was started. */
  readonly group: number
  readonly session: number
}

export class ProcessTree {
  readonly #kin: Kin
  readonly #list: () => Process[]
  readonly #send: (pid: number, signal: NodeJS.Signals) => void
  /** When they were started, by process id: who was seen once belongs to it, whatever becomes of its parents. */
  readonly #seen = new Map<number, number>()

  constructor(kin: Kin, list = processes, deliver = send) {
    this.#kin = kin
    this.#list = list
    this.#send = deliver
  }

  /** Those that are alive. */
  members(): Process[] {
    const all = new Map(this.#list().map((process) => [process.pid, process]))
    if (all.size === 0) return this.#itself()
    const verdicts = new Map<number, boolean>([[process.pid, false]])
    const belongs = (one: Process | undefined): boolean => {
      if (one === undefined) return false
      const known = verdicts.get(one.pid)
      if (known !== undefined) return known
      // Whoever comes back to itself on the way up is nobody's child.
      verdicts.set(one.pid, false)
      const is =
        one.pid === this.#kin.pid ||
        this.#seen.get(one.pid) === one.started ||
        belongs(all.get(one.parent)) ||
        (one.started >= this.#kin.started && carries(one.pid, this.#kin.mark))
      verdicts.set(one.pid, is)
      return is
    }
    const found = [...all.values()].filter(belongs)
    for (const { pid, started } of found) this.#seen.set(pid, started)
    return found
  }

  /** Where no list can be had, as without /proc, there is at least the command. */
  #itself(): Process[] {
    const { pid, group, session, started } = this.#kin
    try {
      return pid > 0 && process.kill(pid, 0) ? [{ pid, parent: process.pid, group, session, started }] : []
    } catch {
      return []
    }
  }

  /** Those that have not made themselves a session of their own, as servers do that are meant to stay. */
  atHome(): Process[] {
    return this.members().filter(({ session }) => session === this.#kin.session)
  }

  /**
   * Passes a signal on, once to each. The command's group needs none where the whole group `got` it already. In other groups
   * only those get it whose parents are not in them: such a one (timeout, a shell) passes it on to the others itself.
   */
  pass(signal: NodeJS.Signals, got: boolean, only: (pid: number) => boolean = () => true): void {
    const members = this.members()
    const groups = new Map(members.map(({ pid, group }) => [pid, group]))
    for (const { pid, parent, group } of members) {
      const meant = group === this.#kin.group ? !got : groups.get(parent) !== group
      if (meant && only(pid)) this.#send(pid, signal)
    }
  }

  /** Makes all of them stand still, except the command's group where that has been `stopped` already. */
  pause(stopped: boolean): void {
    for (const { pid, group } of this.members()) if (!stopped || group !== this.#kin.group) this.#send(pid, 'SIGSTOP')
  }

  resume(): void {
    for (const { pid } of this.members()) this.#send(pid, 'SIGCONT')
  }

  /** First all stand still, so that none goes on with the next step when another is gone, or starts a new one unseen. */
  kill(which: () => Process[] = () => this.members()): void {
    const still = new Set<number>()
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const fresh = which().filter(({ pid }) => !still.has(pid))
      if (fresh.length === 0) break
      for (const { pid } of fresh) {
        still.add(pid)
        this.#send(pid, 'SIGSTOP')
      }
    }
    for (const pid of still) this.#send(pid, 'SIGKILL')
  }
}

function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // Gone, or another user's: then it is still seen, and waited for.
  }
}
