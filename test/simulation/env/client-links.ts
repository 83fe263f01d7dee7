/** Connects real clients to simulated members, through the members' real sessions and admission control. */
import { type Client, type ClientOptions, createClient } from '@leasehold/client'
import { type Acceptor, TestMachine, TestNetwork, TestTime } from '@leasehold/client/testing'
import { createIntake } from '@leasehold/server/intake'
import { silent } from '@leasehold/server/ports'
import { createSessions } from '@leasehold/server/session'
import { withOverrides } from '../checkers/durable.js'
import { RATE_ERROR } from './clocks.js'
import { type Host, LATENCY_MS, LATENCY_MS_MAX } from './connection.js'
import type { Member } from './member.js'
import type { Prng } from './prng.js'
import type { Scheduler } from './scheduler.js'

/** The time of the client's test tools, on the simulation's queue. */
class ScheduledTime extends TestTime {
  readonly #scheduler: Scheduler

  constructor(scheduler: Scheduler) {
    super()
    this.#scheduler = scheduler
  }

  override get nowMs(): number {
    return this.#scheduler.nowMs
  }

  override after(delayMs: number, run: () => void): () => void {
    const scheduled = this.#scheduler.after(delayMs, run)
    return () => {
      scheduled.task = null
    }
  }

  override soon(task: () => void): void {
    this.#scheduler.after(0, task)
  }
}

/** The connections between one client and one member. */
export interface ClientLink {
  readonly member: Member
  readonly network: TestNetwork
}

export class ClientLinks {
  readonly all: ClientLink[] = []
  /** The probability that a connection breaks while a message to its client is on the way. */
  replyLossRate = 0
  readonly #time: ScheduledTime
  readonly #members: readonly Member[]
  readonly #rng: Prng
  readonly #acceptors = new WeakMap<Host, Acceptor>()

  constructor(scheduler: Scheduler, members: readonly Member[], rng: Prng) {
    this.#time = new ScheduledTime(scheduler)
    this.#members = members
    this.#rng = rng
  }

  createClient(options: Omit<ClientOptions, 'endpoints'>): Client {
    const rng = this.#rng.fork()
    const machine = new TestMachine(this.#time, { rate: rng.between(1 - RATE_ERROR, 1 + RATE_ERROR) })
    const dials = new Map(
      this.#members.map((member) => {
        const dial = this.#addLink(member).dialler(machine, () => member.host && this.#acceptorOf(member.host))
        return [`http://${member.name}.test`, dial]
      }),
    )
    return createClient(
      { ...options, endpoints: [...dials.keys()] },
      {
        clocks: machine.clocks(),
        dial: (url, events) => dials.get(url)!(url, events),
        randomBytes: (count) => rng.bytes(count),
      },
    )
  }

  onExit(exited: Member): void {
    for (const { member, network } of this.all) if (member === exited) network.cut('the member has exited')
  }

  #addLink(member: Member): TestNetwork {
    const network = new TestNetwork(this.#time)
    network.latencyMs = (direction, bytes) => {
      if (direction === 'down' && bytes !== null && this.#rng.chance(this.replyLossRate))
        this.#time.soon(() => network.cut())
      return this.#rng.tailed(LATENCY_MS, LATENCY_MS_MAX)
    }
    this.all.push({ member, network })
    return network
  }

  #acceptorOf(host: Host): Acceptor {
    const known = this.#acceptors.get(host)
    if (known !== undefined) return known
    const { process, replica, clock, quotaService: quotas } = host
    const shared = { replica, clock, telemetry: silent }
    const intake = createIntake({ ...shared, random: this.#rng.fork(), quotas })
    const sessions = createSessions({ ...shared, intake, info: { leaderUrl: null } })
    const acceptor: Acceptor = {
      machine: withOverrides(new TestMachine(this.#time), { run: (task) => void process.after(0, task) }),
      // Each reply is a possible crash point.
      accept: (socket) =>
        sessions.accept({ ...socket, send: (bytes, onSent) => void (process.effect() && socket.send(bytes, onSent)) }),
    }
    this.#acceptors.set(host, acceptor)
    return acceptor
  }
}
