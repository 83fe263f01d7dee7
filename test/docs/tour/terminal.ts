/** One shell that keeps its state from block to block, like a reader's terminal. Every block has a timeout. */
import { type ChildProcess, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { HANG_MS } from '../../support/until.js'

export class Terminal {
  readonly #shell: ChildProcess
  #output = ''
  #arrived: () => void = () => undefined

  constructor(cwd: string, env: NodeJS.ProcessEnv) {
    this.#shell = spawn('bash', ['--noprofile', '--norc'], {
      cwd,
      env,
      stdio: ['pipe', 'pipe', 'inherit'],
      detached: true,
    })
    this.#shell.stdout!.setEncoding('utf8').on('data', (text: string) => {
      this.#output += text
      this.#arrived()
    })
    this.#shell.once('exit', () => this.#arrived())
    this.#shell.stdin!.write('exec 2>&1\n')
  }

  /** Runs a block, and resolves with its output and the exit code of its last command. Throws on timeout. */
  async run(block: string, msMax = HANG_MS): Promise<{ output: string; code: number }> {
    const mark = randomUUID()
    this.#shell.stdin!.write(`${block}\necho "${mark} $?"\n`)
    const end = new RegExp(`${mark} (\\d+)\n`)
    let late = false
    const limit = setTimeout(() => {
      late = true
      this.#arrived()
    }, msMax)
    try {
      for (;;) {
        const found = end.exec(this.#output)
        if (found !== null) {
          const output = this.#output.slice(0, found.index)
          this.#output = this.#output.slice(found.index + found[0].length)
          return { output, code: Number(found[1]) }
        }
        if (this.#ended) throw new Error(`the shell ended: ${this.#output}`)
        if (late) throw new Error(`timed out after ${msMax} ms of:\n${block}\nprinted so far: ${this.#output}`)
        await new Promise<void>((resolve) => (this.#arrived = resolve))
      }
    } finally {
      clearTimeout(limit)
    }
  }

  /** Kills the shell and everything that it started. */
  async close(): Promise<void> {
    if (this.#ended) return
    const ended = once(this.#shell, 'exit')
    process.kill(-this.#shell.pid!, 'SIGKILL')
    await ended
  }

  get #ended(): boolean {
    return this.#shell.exitCode !== null || this.#shell.signalCode !== null
  }
}
