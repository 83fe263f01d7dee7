/** The workers of one simulated partition group, and the checks of its balance. */
import { imbalance } from '../../chaos/applications/balance.js'
import type { Prng } from '../env/prng.js'
import type { TakeCluster } from '../takes/cluster.js'
import { OwnershipChecker } from './ownership.js'
import { Worker } from './worker.js'

const POLL_MS = 50

export class Fleet {
  readonly cluster: TakeCluster
  /** The options of new workers. */
  release = { count: 1, ttlMs: 10_000 }
  /** What is happening, for the messages of violations. */
  event = ''
  readonly #checker: OwnershipChecker
  readonly #workers: Worker[] = []
  readonly #rng: Prng

  constructor(cluster: TakeCluster, rng: Prng) {
    this.cluster = cluster
    this.#checker = new OwnershipChecker(cluster)
    this.#rng = rng
  }

  get running(): Worker[] {
    return this.#workers.filter(({ state }) => state === 'running')
  }

  add(): Worker {
    const options = { name: `worker-${this.#workers.length + 1}`, ...this.release }
    const worker = new Worker(this.cluster, this.#checker, options, this.#rng.fork())
    this.#workers.push(worker)
    return worker
  }

  async stop(): Promise<void> {
    for (const worker of this.running) worker.stop()
    await this.expectWithin(this.release.ttlMs, 'every worker exits', () => {
      const worker = this.#workers.find(({ state }) => state !== 'exited')
      return worker === undefined ? null : `${worker.name} is still stopping`
    })
  }

  expectBalance(withinMs: number, after: string): Promise<void> {
    const surplus = this.running.length - this.release.count
    if (surplus !== 0) this.cluster.count(surplus > 0 ? 'more workers than partitions' : 'more partitions than workers')
    return this.expectWithin(withinMs, `the group is balanced after ${after}`, () =>
      imbalance(
        this.release.count,
        this.running.map(({ owned }) => owned.map(({ partition }) => partition)),
      ),
    )
  }

  /** Requires exactly `moves` tenures to start during `change`, and the group to be balanced at its end. */
  async expectMoves(moves: number, what: string, change: () => Promise<void>): Promise<void> {
    const before = this.#checker.tenures.size
    await change()
    const moved = this.#checker.tenures.size - before
    this.#check(moved === moves, `${what} moved ${moved} partitions instead of ${moves}`)
    await this.expectBalance(0, what)
  }

  /** For `forMs`, no partition other than `except` may go longer than `delayMs` without a successful round. */
  async expectProgress(forMs: number, delayMs: number, except?: number): Promise<void> {
    const { scheduler } = this.cluster
    const fromMs = scheduler.nowMs
    while (scheduler.nowMs < fromMs + forMs) {
      await scheduler.sleep(5 * POLL_MS)
      for (let partition = 0; partition < this.release.count; partition++) {
        const waitedMs = scheduler.nowMs - Math.max(fromMs, this.#checker.ranMs.get(partition) ?? 0)
        const what = `partition ${partition} has not run for ${Math.round(waitedMs)} ms`
        this.#check(partition === except || waitedMs <= delayMs, what)
      }
    }
  }

  /** Waits until `problem` returns null. */
  async expectWithin(ms: number, what: string, problem: () => string | null): Promise<void> {
    const { scheduler } = this.cluster
    const untilMs = scheduler.nowMs + ms
    while (problem() !== null && scheduler.nowMs < untilMs) await scheduler.sleep(POLL_MS)
    this.#check(problem() === null, `not within ${ms} ms: ${what}: ${problem()}`)
  }

  #check(holds: boolean, what: string): void {
    const describe = ({ name, count, owned, lastError }: Worker): string =>
      `${name} owns ${owned.length} of ${count}; its last error: ${lastError || 'none'}`
    this.cluster.invariants.check(holds, () =>
      [`${this.event} ${what}`.trim(), ...this.running.map(describe)].join('\n  '),
    )
  }
}
