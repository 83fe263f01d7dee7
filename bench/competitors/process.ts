/** One server process of a competing service. Keeps the tail of its output for error messages. */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { BENCH } from '../limits.js'

export class CompetitorProcess {
  readonly #spawn: () => ChildProcess
  #child: ChildProcess
  #output = ''

  constructor(command: string, args: readonly string[], folder: string) {
    const keep = (chunk: Buffer) => {
      this.#output = (this.#output + chunk.toString()).slice(-BENCH.serverLogBytesMax)
    }
    this.#spawn = () => {
      const child = spawn(command, args, { cwd: folder, stdio: ['ignore', 'pipe', 'pipe'] })
      child.stdout.on('data', keep)
      child.stderr.on('data', keep)
      return child.on('error', (error) => keep(Buffer.from(String(error))))
    }
    this.#child = this.#spawn()
  }

  get pid(): number {
    return this.#child.pid!
  }

  get alive(): boolean {
    return this.#child.pid !== undefined && this.#child.exitCode === null && this.#child.signalCode === null
  }

  /** The tail of its stdout and stderr. */
  get lastOutput(): string {
    return this.#output.slice(-4_000)
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.#child.kill(signal)
  }

  /** Restarts a killed server with the same arguments. */
  respawn(): void {
    this.#child = this.#spawn()
  }

  async kill(): Promise<void> {
    if (!this.alive) return
    const exited = once(this.#child, 'exit')
    this.#child.kill('SIGKILL')
    await exited
  }
}

/** Runs the command, and returns the first version number in its output. */
export function versionFrom(command: string, args: readonly string[]): string {
  return /\d+\.\d+\.\d+/.exec(spawnSync(command, args, { encoding: 'utf8' }).stdout ?? '')?.[0] ?? 'unknown'
}

/** Polls `ready` until it returns true. Throws, with the processes' output, on timeout or if one of them exits. */
export async function waitUntilReady(
  processes: readonly CompetitorProcess[],
  ready: () => Promise<boolean>,
): Promise<void> {
  const untilMs = performance.now() + BENCH.readyMsMax
  while (performance.now() < untilMs && processes.every(({ alive }) => alive)) {
    if (await ready().catch(() => false)) return
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  throw new Error(`the competitor did not become ready:\n${processes.map(({ lastOutput }) => lastOutput).join('\n')}`)
}
