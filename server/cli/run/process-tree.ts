/**
 * Tracks and signals all descendants of a command, including those that changed their process group or session or were
 * orphaned. They are found by ancestry and by a mark in their environment. Signals go to individual PIDs, never to a
 * process group, because the calling shell shares the command's group.
 */
import { hasMark, listProcesses, type Process } from './processes.js'

/** Bound on the rounds of stopping processes and scanning for new ones. Each round leaves fewer that can fork. */
const ROUNDS_MAX = 100

export interface TreeRoot {
  /** The command's PID. */
  readonly pid: number
  /** Lower bound on the start time of the tree's processes. */
  readonly started: number
  /** A string in the environment of every descendant. */
  readonly mark: string
  /** The command's initial process group. */
  readonly group: number
  /** The command's initial session. */
  readonly session: number
}

export class ProcessTree {
  readonly #root: TreeRoot
  readonly #list: () => Process[]
  readonly #send: (pid: number, signal: NodeJS.Signals) => void
  /** Start times by PID. A process that was seen once stays in the tree even if it is orphaned. */
  readonly #seen = new Map<number, number>()

  constructor(root: TreeRoot, list = listProcesses, deliver = send) {
    this.#root = root
    this.#list = list
    this.#send = deliver
  }

  /** The live processes of the tree. */
  members(): Process[] {
    const all = new Map(this.#list().map((process) => [process.pid, process]))
    if (all.size === 0) return this.#rootOnly()
    const membership = new Map<number, boolean>([[process.pid, false]])
    const belongs = (entry: Process | undefined): boolean => {
      if (entry === undefined) return false
      const known = membership.get(entry.pid)
      if (known !== undefined) return known
      // Provisional entry that breaks cycles in the parent chain.
      membership.set(entry.pid, false)
      const inTree =
        entry.pid === this.#root.pid ||
        this.#seen.get(entry.pid) === entry.started ||
        belongs(all.get(entry.parent)) ||
        (entry.started >= this.#root.started && hasMark(entry.pid, this.#root.mark))
      membership.set(entry.pid, inTree)
      return inTree
    }
    const found = [...all.values()].filter(belongs)
    for (const { pid, started } of found) this.#seen.set(pid, started)
    return found
  }

  /** Fallback if processes cannot be listed, for example without /proc: just the command. */
  #rootOnly(): Process[] {
    const { pid, group, session, started } = this.#root
    try {
      return pid > 0 && process.kill(pid, 0) ? [{ pid, parent: process.pid, group, session, started }] : []
    } catch {
      return []
    }
  }

  /** The processes that are still in the command's session, which excludes daemons. */
  sessionMembers(): Process[] {
    return this.members().filter(({ session }) => session === this.#root.session)
  }

  /**
   * Forwards a signal so that each process gets it once. The command's group is skipped if `groupReceived` is set. In
   * other groups only the topmost process is signaled, because such a process (timeout, a shell) forwards signals
   * itself.
   */
  forward(signal: NodeJS.Signals, groupReceived: boolean, only: (pid: number) => boolean = () => true): void {
    const members = this.members()
    const groups = new Map(members.map(({ pid, group }) => [pid, group]))
    for (const { pid, parent, group } of members) {
      const isTarget = group === this.#root.group ? !groupReceived : groups.get(parent) !== group
      if (isTarget && only(pid)) this.#send(pid, signal)
    }
  }

  /** Stops all processes, except those in the command's group if that group is already `stopped`. */
  pause(stopped: boolean): void {
    for (const { pid, group } of this.members()) if (!stopped || group !== this.#root.group) this.#send(pid, 'SIGSTOP')
  }

  resume(): void {
    for (const { pid } of this.members()) this.#send(pid, 'SIGCONT')
  }

  /** Stops all processes before killing any, so that none can react to another's death or fork unnoticed. */
  kill(select: () => Process[] = () => this.members()): void {
    const stopped = new Set<number>()
    for (let round = 0; round < ROUNDS_MAX; round++) {
      const running = select().filter(({ pid }) => !stopped.has(pid))
      if (running.length === 0) break
      for (const { pid } of running) {
        stopped.add(pid)
        this.#send(pid, 'SIGSTOP')
      }
    }
    for (const pid of stopped) this.#send(pid, 'SIGKILL')
  }
}

function send(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // It has exited, or belongs to another user. In that case it stays in the tree and is waited for.
  }
}
