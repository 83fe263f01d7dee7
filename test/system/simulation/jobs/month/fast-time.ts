/** Simulated time that separates its tasks with `process.nextTick`, which is far cheaper than an event-loop iteration. */
import { TestTime } from '@leasehold/client/testing'

export class FastTime extends TestTime {
  readonly #tasks: (() => void)[] = []

  override soon(task: () => void): void {
    this.#tasks.push(task)
  }

  override settle(): Promise<void> {
    return new Promise((resolve) => {
      const afterPromises = (): void => process.nextTick(runNext)
      const runNext = (): void => {
        const task = this.#tasks.shift()
        if (task === undefined) resolve()
        else {
          task()
          queueMicrotask(afterPromises)
        }
      }
      queueMicrotask(afterPromises)
    })
  }
}
