/** Attaches strace to a running process to make its syncs fail or stall. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { killAtExit } from './exit-hooks.js'

const ATTACH_MS = 300

/** Returns why strace cannot inject faults here, or null if it can. */
export function straceMissing(): string | null {
  const probe = spawnSync('strace', ['-f', '-e', 'trace=fdatasync', '-e', 'inject=fdatasync:delay_enter=1', 'true'], {
    encoding: 'utf8',
  })
  if (probe.error !== undefined) return 'disk faults require strace'
  return probe.status === 0 ? null : `strace cannot trace here: ${probe.stderr.trim().split('\n')[0]}`
}

export interface Injection {
  /** Detaches strace. Idempotent. */
  stop(): Promise<void>
}

/** Injects `fault`, in strace syntax such as `error=EIO`, into every fdatasync and fsync. */
export async function injectSyncFault(pid: number, fault: string): Promise<Injection> {
  const faults = ['fdatasync', 'fsync'].flatMap((call) => ['-e', `inject=${call}:${fault}`])
  const args = ['-f', '-qq', '-o', '/dev/null', '-p', String(pid), '-e', 'trace=fdatasync,fsync', ...faults]
  const child = spawn('strace', args, { stdio: 'ignore' })
  killAtExit(child)
  const closed = once(child, 'close')
  await sleep(ATTACH_MS)
  return {
    async stop() {
      if (child.exitCode === null && child.signalCode === null) child.kill('SIGTERM')
      await closed
    },
  }
}
