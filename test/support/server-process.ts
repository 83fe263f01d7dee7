/** Runs a real server in a child process on a free port, and stops it by PID. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { WITHOUT_RUNNER } from './without-runner.js'

export const MAIN = fileURLToPath(new URL('../../../server/dist/cli/main.js', import.meta.url))

export interface ServerOptions {
  readonly dataPath: string
  /** A wrapper command, such as a tracer. */
  readonly wrapper?: readonly string[]
  /** Node's arguments for the server program. Defaults to MAIN; tests override it to inject a bug. */
  readonly program?: readonly string[]
  /** Extra flags. */
  readonly flags?: readonly string[]
}

export class ServerProcess {
  readonly url: string
  /** PID of the server, not of its wrapper. */
  readonly pid: number
  readonly #child: ChildProcess
  readonly #exited: Promise<{ code: number | null; signal: NodeJS.Signals | null }>
  readonly #stderr: string[]

  private constructor(
    child: ChildProcess,
    serving: { url: string; pid: number },
    exited: ServerProcess['exited'],
    stderr: string[],
  ) {
    this.#child = child
    this.url = serving.url
    this.pid = serving.pid
    this.#exited = exited
    this.#stderr = stderr
  }

  /** Resolves once the server is serving. Rejects with its stderr if it exits first. */
  static async start(options: ServerOptions): Promise<ServerProcess> {
    const program = [...WITHOUT_RUNNER, process.execPath, ...(options.program ?? [MAIN])]
    const flags = ['serve', '--listen', '127.0.0.1:0', '--data', options.dataPath, '--log-format', 'json']
    const [command, ...args] = [...(options.wrapper ?? []), ...program, ...flags, ...(options.flags ?? [])]
    const child = spawn(command!, args, { stdio: ['ignore', 'pipe', 'pipe'] })
    const stderr: string[] = []
    child.stderr!.on('data', (data) => stderr.push(String(data)))
    const lines = createInterface({ input: child.stdout! })
    const exited = once(child, 'close').then(([code, signal]) => ({ code, signal }))
    const serving = new Promise<{ url: string; pid: number }>((resolve) => {
      lines.on('line', (line) => {
        if (!line.includes('"url"')) return
        const { url, pid } = JSON.parse(line) as { url?: unknown; pid?: unknown }
        if (typeof url === 'string' && typeof pid === 'number') resolve({ url, pid })
      })
    })
    const ended = exited.then(({ code, signal }) => {
      throw new Error(`the server exited (${code ?? signal}) before it served: ${stderr.join('')}`)
    })
    ended.catch(() => {})
    return new ServerProcess(child, await Promise.race([serving, ended]), exited, stderr)
  }

  get stderr(): string {
    return this.#stderr.join('')
  }
  get exited(): Promise<{ code: number | null; signal: NodeJS.Signals | null }> {
    return this.#exited
  }

  /** Signals the server and waits for it to exit. */
  async end(signal: NodeJS.Signals): Promise<{ code: number | null; signal: NodeJS.Signals | null }> {
    if (this.#child.exitCode === null && this.#child.signalCode === null) process.kill(this.pid, signal)
    return this.#exited
  }
}
