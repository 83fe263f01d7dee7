/**
 * Holds a process to a part of a core (a quota of cgroup v1), so that the rest of the machine can offer it many times what it can do.
 * Linux and root are needed. The group carries the id of its process, so that what a killed bench left behind is found and removed.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, readdirSync, rmdirSync, writeFileSync } from 'node:fs'
import { cpus } from 'node:os'
import { join } from 'node:path'
import { lives } from './process-alive.js'

const ROOT = '/sys/fs/cgroup/cpu'
const NAME = /^leasehold-bench-(\d+)$/
const nameOf = (pid: number): string => `leasehold-bench-${pid}`
/** A used-up quota stands still until the next period: short ones are nearer to a slow processor than to one that stops and goes. */
const PERIOD_US = 20_000
/** The kernel takes no less. */
const QUOTA_US_MIN = 1_000

/** Why no process can be held back here; null: it can. */
export function cpuLimitMissing(): string | null {
  if (process.platform !== 'linux') return 'processor quotas need Linux'
  const tried = join(ROOT, nameOf(process.pid))
  try {
    mkdirSync(tried)
  } catch (error) {
    return `processor quotas need root, and cgroup v1 at ${ROOT}: ${(error as Error).message}`
  }
  try {
    writeQuota(tried, 1)
    return null
  } catch (error) {
    return `no processor quota can be set: ${(error as Error).message}`
  } finally {
    rmdirSync(tried)
  }
}

function writeQuota(folder: string, cores: number): void {
  writeFileSync(join(folder, 'cpu.cfs_period_us'), String(PERIOD_US))
  writeFileSync(join(folder, 'cpu.cfs_quota_us'), String(Math.max(QUOTA_US_MIN, Math.round(PERIOD_US * cores))))
}

export class CpuLimit {
  readonly #pid: number
  readonly #folder: string
  #pinned = false
  #released = false

  /** Holds the process, with all its threads, to so many cores from now on. Throws where `cpuLimitMissing` has a reason. */
  constructor(pid: number, cores: number) {
    removeLeftovers()
    this.#pid = pid
    this.#folder = join(ROOT, nameOf(pid))
    mkdirSync(this.#folder)
    try {
      this.set(cores)
      writeFileSync(join(this.#folder, 'cgroup.procs'), String(pid))
    } catch (error) {
      this.release()
      throw error
    }
  }

  set(cores: number): void {
    writeQuota(this.#folder, cores)
  }

  /**
   * All its threads share one processor from now on. A small quota is otherwise handed out whole to the processor that asks first: while a thread
   * collects garbage there, the others stand still for many periods.
   */
  pin(): void {
    this.#pinned = true
    runOn(this.#pid, String(this.#pid % cpus().length))
  }

  /** The process may do as it likes again, or has ended. May be called twice. */
  release(): void {
    if (this.#released) return
    this.#released = true
    if (lives(this.#pid)) {
      writeFileSync(join(ROOT, 'cgroup.procs'), String(this.#pid))
      if (this.#pinned) runOn(this.#pid, `0-${cpus().length - 1}`)
    }
    rmdirSync(this.#folder)
  }
}

function runOn(pid: number, processors: string): void {
  execFileSync('taskset', ['--all-tasks', '--pid', '--cpu-list', processors, String(pid)], { stdio: 'ignore' })
}

/** Groups whose process is gone. */
function removeLeftovers(): void {
  for (const name of readdirSync(ROOT)) {
    const pid = Number(NAME.exec(name)?.[1] ?? 0)
    if (pid > 0 && !lives(pid)) rmdirSync(join(ROOT, name))
  }
}
