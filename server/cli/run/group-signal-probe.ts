/**
 * Tells whether a signal was sent to the whole process group, as a terminal does at Ctrl-C, or to this process alone: the
 * command has it already in the one case, and must get it in the other, but never twice. No system call tells it, so a
 * `cat` stands in the group. It ends of what the group gets, and else it repeats what it is told.
 */
import { type ChildProcessByStdio, spawn } from 'node:child_process'
import type { Readable, Writable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { end } from './watchdog.js'

/** Some send to the one first, and then to its group (timeout): so long they may take. */
const GROUP_AFTER_MS = 20
/** The news of its end may come a little before the signal does. */
const BEFORE_MS = 50
/** Ctrl-Z only stops it: it is taken for stopped when it is silent for so long. */
const SILENT_MS = 100

type Cat = ChildProcessByStdio<Writable, Readable, null>

export class GroupSignalProbe {
  #cat: Cat = this.#begin()
  #questions = 0
  #closed = false
  /** When one ended of which signal. */
  readonly #ended = new Map<NodeJS.Signals, number>()

  /** Whether the group got a signal that this process got just now. False where there is no `cat`. */
  async saw(signal: NodeJS.Signals): Promise<boolean> {
    const sinceMs = performance.now() - BEFORE_MS
    await sleep(GROUP_AFTER_MS)
    if (this.#cat.pid === undefined || this.#cat.exitCode !== null) return false
    if (signal === 'SIGTSTP') return !(await Promise.race([this.#answers(), sleep(SILENT_MS, false)]))
    await this.#answers()
    return (this.#ended.get(signal) ?? Number.NEGATIVE_INFINITY) >= sinceMs
  }

  /** Wakes it, where it was stopped with the group. */
  wake(): void {
    this.#cat.kill('SIGCONT')
  }

  /** Resolves once it is gone. Safe to call twice. */
  async close(): Promise<void> {
    this.#closed = true
    await end(this.#cat)
  }

  /** Whether it repeats what it is told: false once it has ended. */
  #answers(): Promise<boolean> {
    const cat = this.#cat
    const question = `${this.#questions++}\n`
    return new Promise((resolve) => {
      cat.stdout.on('data', (text) => {
        if (String(text).includes(question)) resolve(true)
      })
      cat.once('exit', () => resolve(false))
      if (cat.signalCode !== null) resolve(false)
      cat.stdin.write(question)
    })
  }

  #begin(): Cat {
    // Ctrl-\ would leave the core of a cat behind.
    const cat = spawn('sh', ['-c', 'ulimit -c 0; exec cat'], { stdio: ['pipe', 'pipe', 'ignore'], cwd: '/' })
    for (const part of [cat, cat.stdin, cat.stdout]) part.on('error', () => undefined)
    cat.once('exit', (_code, signal) => {
      if (signal === null || this.#closed) return
      this.#ended.set(signal, performance.now())
      this.#cat = this.#begin()
    })
    return cat
  }
}
