/**
 * A client process in virtual time, whose event loop has Node's phases: timers, I/O, immediates. Its work can block it
 * once in each iteration, so every round trip, also each of a handshake, costs it one blocking step.
 */
import type { Dial, Socket, SocketEvents } from '@leasehold/client'
import type { Clocks, Timer } from '@leasehold/client/internals'
import { type Acceptor, TestMachine, type TestNetwork, type TestTime } from '@leasehold/client/testing'

type Task = () => void

/** One process of a member. */
export interface Listener extends Acceptor {
  readonly network: TestNetwork
  isUp(): boolean
}

const ROUND_TRIP_MS = 0.5

export class BusyProcess implements Clocks {
  readonly #time: TestTime
  readonly #machine: TestMachine
  /** What is ready for each phase. */
  readonly #ready: readonly [Task[], Task[], Task[]] = [[], [], []]
  #phase = 0
  /** What is left of the current phase. */
  #tasks: Task[] = []
  #running = false
  #blockMs = 0
  #dead = false
  dials = 0

  constructor(time: TestTime) {
    this.#time = time
    this.#machine = new TestMachine(time)
  }

  monotonicMs = (): number => this.#machine.monotonicMs()
  wallMs = (): number => this.#machine.wallMs()
  uptimeMs = (): number => this.#machine.uptimeMs()
  next = (task: Task): void => queueMicrotask(task)
  soon = (task: Task): void => this.#add(2, task)
  io = (task: Task): void => this.#add(1, task)

  after(delayMs: number, task: Task): Timer {
    let canceled = false
    const stop = this.#time.after(Math.ceil(delayMs), () => this.#add(0, () => canceled || task()))
    const cancel = (): void => {
      canceled = true
      stop()
    }
    return { cancel, hold: () => {} }
  }

  /** Like `await setImmediate()`, followed by synchronous code that takes `ms`. */
  step(ms: number): Promise<void> {
    return new Promise((resolve) =>
      this.soon(() => {
        this.#blockMs = ms
        this.#tasks.unshift(resolve)
      }),
    )
  }

  /** Stops the process for good. Its connections stay open. */
  freeze(): void {
    this.#dead = true
  }

  /**
   * Dials after a DNS lookup if `dns` is set, and by default with TLS 1.3. `find` returns what listens at an endpoint now.
   * With `proxied`, the TCP connection is accepted even if nothing does.
   */
  dialer(
    find: (url: string) => Listener | null,
    { dns, tls = true, proxied = false }: { readonly dns: boolean; readonly tls?: boolean; readonly proxied?: boolean },
  ): Dial {
    return (url, events) => {
      this.dials++
      let socket: Socket | null = null
      let ended = false
      const end = (reason: string): void => {
        if (!ended) this.io(() => events.ended(reason))
        ended = true
      }
      const roundTrip = (then: Task) => this.#time.after(ROUND_TRIP_MS, () => this.io(() => ended || then()))
      const upgrade = (listener: Listener): void => {
        listener.network.latencyMs = () => ROUND_TRIP_MS / 2
        const acceptor = () => (listener.isUp() ? listener : null)
        socket = listener.network.dialler(this.#machine, acceptor)(url, this.#throughLoop(events))
      }
      const connect = (): void => {
        const listener = find(url)
        const whileUp = (then: Task) => roundTrip(() => (listener?.isUp() ? then() : fail()))
        const fail = (): void => {
          ended = true
          events.ended('connection refused or reset')
        }
        const accepted = proxied ? roundTrip : whileUp
        accepted(() => {
          events.reached?.()
          if (tls || listener === null) whileUp(() => upgrade(listener!))
          else upgrade(listener!)
        })
      }
      if (dns) roundTrip(connect)
      else connect()
      const close = () => (socket === null ? end('closed here') : socket.close())
      return { send: (bytes) => socket?.send(bytes), ping: () => socket?.ping(), close, terminate: close, hold() {} }
    }
  }

  #throughLoop(events: SocketEvents): SocketEvents {
    return {
      opened: () => this.io(() => events.opened()),
      message: (bytes) => this.io(() => events.message(bytes)),
      pong: () => this.io(() => events.pong()),
      ended: (reason) => this.io(() => events.ended(reason)),
    }
  }

  #add(phase: 0 | 1 | 2, task: Task): void {
    this.#ready[phase].push(task)
    if (this.#running) return
    this.#running = true
    this.#phase = 2
    this.#time.soon(this.#runOne)
  }

  /** Promise callbacks run between two calls. */
  readonly #runOne = (): void => {
    if (this.#dead) return
    for (let tries = 0; this.#tasks.length === 0 && tries < 3; tries++) {
      this.#phase = (this.#phase + 1) % 3
      this.#tasks = this.#ready[this.#phase]!.splice(0)
    }
    this.#running = this.#tasks.length > 0
    if (!this.#running) return
    this.#tasks.shift()!()
    if (this.#blockMs > 0) this.#time.after(this.#blockMs, this.#runOne)
    else this.#time.soon(this.#runOne)
    this.#blockMs = 0
  }
}
