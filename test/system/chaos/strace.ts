/** Attaches strace to a running process to make its syncs fail or stall. */
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { waitFor } from '../../support/until.js'
import { killAtExit } from './exit-hooks.js'

function isTraced(pid: number): boolean {
  try {
    return readdirSync(`/proc/${pid}/task`).every((id) =>
      /TracerPid:\s+[1-9]/.test(readFileSync(`/proc/${id}/status`, 'utf8')),
    )
  } catch {
    // The process, or one of its threads, has just exited.
    return false
  }
}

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
  // The fault may end the process, and with it strace, before the first poll.
  await waitFor('strace has attached', () => child.exitCode !== null || isTraced(pid))
  return {
    async stop() {
      if (child.exitCode === null && child.signalCode === null) child.kill('SIGTERM')
      await closed
    },
  }
}
