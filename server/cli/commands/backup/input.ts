/** Reads a stored backup, and reports its age and contents. */
import { createReadStream } from 'node:fs'
import type { Machine } from '../../../machine/index.js'
import type { BackupTime } from '../../../storage/index.js'
import { CliError, EXIT } from '../../framework/command.js'
import { formatTimeAndAge } from '../../io/output.js'

/** Yields the bytes of a file, or of standard input for `-`. Throws CliError. */
export async function* readBackup(path: string): AsyncGenerator<Uint8Array> {
  try {
    yield* path === '-' ? process.stdin : createReadStream(path)
  } catch (error) {
    throw new CliError(EXIT.rejected, `${path}: ${(error as Error).message}`)
  }
}

/** The time fields of `--json` reports. `ageMs` is an upper bound if `takenAtMs` is null. */
export interface BackupAge {
  readonly takenAtMs: number | null
  readonly ageMs: number | null
}

export function ageOf({ takenAtMs, lastEventAtMs }: BackupTime, nowMs: number): BackupAge {
  const atMs = takenAtMs ?? lastEventAtMs
  return { takenAtMs, ageMs: atMs === null ? null : nowMs - atMs }
}

/** Completes "taken ...". */
export function describeTime({ takenAtMs, lastEventAtMs }: BackupTime, nowMs: number): string {
  if (takenAtMs !== null) return formatTimeAndAge(takenAtMs, nowMs - takenAtMs)
  if (lastEventAtMs === null) return 'at an unknown time'
  return `after its last history event, ${formatTimeAndAge(lastEventAtMs, nowMs - lastEventAtMs)}`
}

/** Counts that tell an intact backup of the wrong cluster, or of an empty one, from the right one. */
export function contentsOf(machine: Machine): Readonly<Record<'leases' | 'quotas' | 'pools' | 'apiKeys', number>> {
  const all = { prefix: '', after: null, limit: Number.POSITIVE_INFINITY }
  return {
    leases: machine.leaseCount,
    quotas: machine.listQuotas(all).quotas.length,
    pools: machine.listPools(all).pools.length,
    apiKeys: machine.access.keys().length,
  }
}
