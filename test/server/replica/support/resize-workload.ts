/**
 * The workload for resizing tests: clients that acquire, renew and release leases through random members, and an
 * operator that retries membership changes. Client operations are recorded for the history checkers.
 */
import { ERRORS, ProtocolError, type Reply } from '@leasehold/protocol'
import type { MembershipChange } from '@leasehold/server/replica'
import type { MemoryMember } from '../../../support/memory-member.js'
import { seededDraw } from '../../../support/random.js'
import { type ChaosRead, PREFIX } from '../../../system/chaos/history.js'
import { ttlMsOf } from '../../../system/chaos/load.js'
import type { Outcome } from '../../../system/kill/history.js'
import { Recorder, type RequestSpec, type TrackedRequest } from '../../../system/kill/recorder.js'
import type { Cluster } from './cluster.js'
import { acquire, release, renew } from './commands.js'

/** The average delay between two requests of one client. */
const INTERVAL_MS = 4
/** A running member that has not replied after this time fails the test. */
const TIMEOUT_MS = 5_000

/** Contended lease and register names, with the prefixes that the checkers expect. */
const NAMES = [...[0, 1, 2].map((n) => `${PREFIX.lease}all/long-${n}`), ...[0, 1].map((n) => `${PREFIX.register}${n}`)]

export class ResizedClients {
  readonly recorder: Recorder
  readonly reads: ChaosRead[] = []
  /** The number of writes that each member has acknowledged. */
  readonly served = new Map<MemoryMember, number>()
  /** The longest gap between two acknowledgements, over all clients. */
  gapMs = 0
  #lastMs: number
  #stopped = false
  readonly #cluster: Cluster
  readonly #done: Promise<unknown>

  constructor(cluster: Cluster, count = 6) {
    this.#cluster = cluster
    const now = () => cluster.clock.monotonicMs()
    this.recorder = new Recorder(now)
    this.#lastMs = now()
    this.#done = Promise.all(Array.from({ length: count }, (_, n) => this.#runClient(n + 1)))
    // `stop` reports the error.
    this.#done.catch(() => {})
  }

  /** Stops sending requests, and resolves once all clients have finished. */
  async stop(): Promise<void> {
    this.#stopped = true
    await this.#cluster.until(this.#done, 2 * TIMEOUT_MS)
  }

  async #runClient(number: number): Promise<void> {
    const random = seededDraw(this.#cluster.options.seed! * 100 + number)
    for (let turn = 1; !this.#stopped; turn++) {
      await this.#sleep(INTERVAL_MS * (0.5 + random()))
      const name =
        random() < 0.3 ? `${PREFIX.lease}own-${number}/long-${turn}` : NAMES[Math.floor(random() * NAMES.length)]!
      const holder = `client-${number}/${turn}`
      const request = { scope: `s:${number.toString(16).padStart(4, '0')}`, key: turn, lowest: turn, knownMs: 0 }
      const command = acquire(name, holder, { ttlMs: ttlMsOf(name), request })
      const grant = await this.#send({ op: 'acquire', name, holder }, command, random)
      if (grant?.kind !== 'granted') continue
      const { token } = grant
      if (random() < 0.5) await this.#read(name, random)
      let known = true
      // A register is only acquired and released.
      for (
        let renewals = name.startsWith(PREFIX.register) ? 0 : Math.floor(random() * 3);
        renewals > 0 && known;
        renewals--
      ) {
        await this.#sleep(INTERVAL_MS)
        const renewed = await this.#send(
          { op: 'renew', name, holder, token },
          asHolder(renew(name, token), holder),
          random,
        )
        known = renewed?.kind === 'granted'
      }
      if (!known || random() < 0.1) continue
      await this.#send({ op: 'release', name, holder, token }, asHolder(release(name, token), holder), random)
    }
  }

  /** Sends a command to random members until one executes it. Returns null if the outcome stays unknown. */
  async #send(
    operation: RequestSpec,
    command: Parameters<MemoryMember['submit']>[0],
    random: () => number,
  ): Promise<Outcome | null> {
    const one: TrackedRequest = this.recorder.recordSend(operation)
    for (let attempt = 1; ; attempt++) {
      const member = this.#randomMember(random)
      const reply = await this.#reply(member, member.submit(command, attempt).last)
      const outcome = reply === null || inDoubt(reply) ? null : this.recorder.recordReply(one, reply)
      if (outcome !== null) return this.#acknowledged(member, outcome)
      // After an unknown outcome, a client either gives up or retries the same request.
      if (reply === null && random() < 0.5) return null
      if (reply !== null && inDoubt(reply) && random() < 0.5) return null
      await this.#sleep(2 * INTERVAL_MS)
      this.recorder.recordRetry(one)
    }
  }

  #acknowledged(member: MemoryMember, outcome: Outcome): Outcome {
    if (outcome.kind === 'rejected' || outcome.kind === 'lost') return outcome
    const nowMs = this.recorder.now()
    this.gapMs = Math.max(this.gapMs, nowMs - this.#lastMs)
    this.#lastMs = nowMs
    this.served.set(member, (this.served.get(member) ?? 0) + 1)
    return outcome
  }

  /** Resolves to null if the member's process dies first. */
  async #reply(member: MemoryMember, last: Promise<Reply>): Promise<Reply | null> {
    const { clock } = member
    const untilMs = this.recorder.now() + TIMEOUT_MS
    let reply: Reply | null = null
    void last.then((result) => (reply = result))
    for (;;) {
      await Promise.race([last, this.#sleep(50)])
      if (reply !== null) return reply
      if (!member.up || member.clock !== clock) return null
      if (this.recorder.now() > untilMs) throw new Error(`${member.name} has not answered for ${TIMEOUT_MS} ms`)
    }
  }

  async #read(name: string, random: () => number): Promise<void> {
    const { replica } = this.#randomMember(random)
    const sentMs = this.recorder.now()
    try {
      await Promise.race([
        replica.readBarrier(),
        this.#sleep(TIMEOUT_MS).then(() => Promise.reject(new ProtocolError('NO_QUORUM', 'late'))),
      ])
    } catch (error) {
      if (error instanceof ProtocolError) return
      throw error
    }
    const view = replica.state.lease(name)
    const answeredMs = this.recorder.now()
    this.reads.push({ name, token: view?.token ?? null, holder: view?.holder ?? null, sentMs, answeredMs })
  }

  #randomMember(random: () => number): MemoryMember {
    const { running } = this.#cluster
    return running[Math.floor(random() * running.length)]!
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.#cluster.clock.after(ms, resolve))
  }
}

const asHolder = <C extends object>(command: C, principal: string): C => ({ ...command, principal })
const inDoubt = ({ code }: Reply) => code === ERRORS.OUTCOME_UNKNOWN.wire

/** Requests a membership change from the current leader, and retries until it is complete. */
export async function change(cluster: Cluster, wanted: MembershipChange): Promise<void> {
  for (let attempt = 0; attempt < 200; attempt++) {
    const { leader } = cluster
    let answer: { readonly code: string } | null = null
    const request = leader.replica.changeMembers(wanted).then(
      () => (answer = { code: 'OK' }),
      (error: unknown) => {
        if (!(error instanceof ProtocolError)) throw error
        answer = { code: error.code }
      },
    )
    request.catch(() => {})
    for (let ms = 0; answer === null && leader.up && ms < 20_000; ms++) await cluster.advance(1)
    const code = (answer as { readonly code: string } | null)?.code
    if (code === 'OK') return
    if (code === 'MEMBER_NOT_FOUND' && wanted.kind === 'remove') return
    await cluster.advance(20)
    for (let ms = 0; ms < 5_000 && !cluster.running.some(({ replica }) => replica.status.role === 'leader'); ms += 20)
      await cluster.advance(20)
  }
  throw new Error(`the change ${JSON.stringify(wanted)} did not complete`)
}
