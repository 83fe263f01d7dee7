/** One process's connection to the etcd model: the `Etcd` port, with latency and faults. */
import {
  type DatabaseSize,
  type Etcd,
  EtcdError,
  type KeyRange,
  type Transaction,
  type TransactionResult,
  type WatchListener,
} from '@leasehold/server/ports'
import type { EtcdModel } from './etcd-model.js'
import type { EtcdFaults, Outage } from './faults.js'
import { contains } from './store.js'

export interface ModelClientOptions {
  readonly name?: string
  /**
   * Runs a callback in the client's process. It may delay callbacks, in order, while the process is frozen, and drop
   * them after a crash. Default: run at once.
   */
  readonly deliver?: (task: () => void) => void
}

/** The fate of one request. `normal` leaves it to the chances in `faults`. */
export type Fate = 'normal' | (typeof FATES)[number]

const FATES = ['lostRequest', 'lostReply', 'lateExecution', 'duplicateExecution', 'errorAfterExecution'] as const
/** The same as in the gRPC client. */
const DEADLINE_MS = 5_000

interface Watch {
  readonly range: KeyRange
  readonly listener: WatchListener
  nextRevision: number
  /** At most one batch of events is in flight, which keeps them in order. `silent` and `ending` are final. */
  state: 'idle' | 'sending' | 'silent' | 'ending'
}

export class ModelClient implements Etcd {
  readonly name: string
  /** Overrides the model's faults for this client. */
  faults: Partial<EtcdFaults> = {}
  /** Called as each transaction is sent, to aim a fault at it. A promise holds the request back until it resolves. */
  intercept: (transaction: Transaction) => Fate | Promise<unknown> = () => 'normal'
  endpointSwitches = 0
  readonly #model: EtcdModel
  readonly #deliver: (task: () => void) => void
  readonly #watches = new Set<Watch>()
  #outage: Outage = null
  #closed = false

  constructor(model: EtcdModel, { name = 'client', deliver = (task) => task() }: ModelClientOptions) {
    this.#model = model
    this.name = name
    this.#deliver = deliver
  }

  get endpoint(): string {
    return `http://etcd-${this.endpointSwitches % 3}.invalid:2379`
  }

  /** Cuts only this client off. */
  get outage(): Outage {
    return this.#outage
  }
  set outage(outage: Outage) {
    this.#outage = outage
    this.updateWatches()
  }

  transact(transaction: Transaction): Promise<TransactionResult> {
    return this.#call(() => this.#model.execute(transaction, this), this.intercept(transaction))
  }

  size(): Promise<DatabaseSize> {
    return this.#call(() => this.#model.size)
  }

  isCompacted(_key: string, revision: number): Promise<boolean> {
    return this.#call(() => revision < this.#model.compactedRevision)
  }

  compact(revision: number): Promise<void> {
    return this.#call(() => this.#model.compact(revision))
  }

  watch(range: Required<KeyRange>, revision: number, listener: WatchListener): () => void {
    const nextRevision = revision === 0 ? this.#model.revision + 1 : revision
    const watch: Watch = { range, listener, nextRevision, state: 'idle' }
    this.#watches.add(watch)
    if (this.#closed) this.#end(watch)
    else this.#update(watch)
    return () => void this.#watches.delete(watch)
  }

  /** Ends the watches, as the gRPC client does. */
  switchEndpoint(): void {
    this.endpointSwitches++
    this.breakWatches()
  }

  /** Requests that have been sent are still executed. Call it for a crashed process too. */
  close(): void {
    this.#closed = true
    this.#model.clients.delete(this)
    this.breakWatches()
  }

  breakWatches(): void {
    for (const watch of this.#watches) this.#end(watch)
  }

  /** The open watches deliver nothing more, and do not end. */
  silenceWatches(): void {
    for (const watch of this.#watches) if (watch.state !== 'ending') watch.state = 'silent'
  }

  /** The model calls this after each change. */
  updateWatches(): void {
    for (const watch of this.#watches) this.#update(watch)
  }

  get #currentOutage(): Outage {
    return this.#outage ?? this.#model.outage
  }

  #fault<Name extends keyof EtcdFaults>(name: Name): EtcdFaults[Name] {
    return this.faults[name] ?? this.#model.faults[name]
  }

  #happens(name: (typeof FATES)[number] | 'brokenWatch' | 'silentWatch'): boolean {
    const chance = this.#fault(name)
    return chance > 0 && this.#model.random.next() < chance
  }

  #afterLatency(task: () => void): void {
    const [min, max] = this.#fault('latencyMs')
    this.#model.timers.after(max > min ? min + this.#model.random.next() * (max - min) : min, task)
  }

  #call<Result>(execute: () => Result, aimed: Fate | Promise<unknown> = 'normal'): Promise<Result> {
    const { timers, random } = this.#model
    const failure = (reason: string): EtcdError =>
      new EtcdError('unavailable', `etcd at ${this.endpoint} is unavailable (${reason})`)
    if (this.#closed) return Promise.reject(failure('the client is closed'))
    const attempt = (): Result | EtcdError => {
      try {
        return execute()
      } catch (error) {
        if (error instanceof EtcdError) return error
        throw error
      }
    }
    const executeLate = (): void => {
      timers.after(random.next() * this.#fault('lateMsMax'), () => this.#model.outage === null && attempt())
    }
    return new Promise((resolve, reject) => {
      const timeOut = (): void => {
        timers.after(DEADLINE_MS, () => this.#deliver(() => reject(failure('deadline exceeded'))))
      }
      const reply = (outcome: Result | EtcdError): void =>
        this.#afterLatency(() => {
          if (this.#outage === 'silent') timeOut()
          else this.#deliver(() => (outcome instanceof EtcdError ? reject(outcome) : resolve(outcome)))
        })
      const arrive = (): void => {
        const outage = this.#currentOutage
        const isAimed = typeof aimed === 'string' && aimed !== 'normal'
        const fate = isAimed ? aimed : FATES.find((name) => this.#happens(name))
        if (outage === 'refused') reply(failure('no leader'))
        else if (outage === 'silent' || fate === 'lostRequest') timeOut()
        else if (fate === 'lateExecution') {
          executeLate()
          reply(failure('request timed out'))
        } else {
          const outcome = attempt()
          if (fate === 'duplicateExecution') executeLate()
          if (fate === 'lostReply') timeOut()
          else reply(fate === 'errorAfterExecution' ? failure('leader changed') : outcome)
        }
      }
      if (typeof aimed === 'string') this.#afterLatency(arrive)
      else void aimed.then(() => this.#afterLatency(arrive))
    })
  }

  #update(watch: Watch): void {
    if (this.#currentOutage === 'refused') this.#end(watch)
    if (watch.state !== 'idle' || this.#currentOutage !== null || watch.nextRevision > this.#model.revision) return
    watch.state = 'sending'
    const lagMs = this.#fault('watchLagMs')
    // A lagging watch reads the history only when it catches up, so a compaction can overtake it.
    if (lagMs > 0) this.#model.timers.after(lagMs, () => this.#send(watch))
    else this.#send(watch)
  }

  #send(watch: Watch): void {
    if (watch.state !== 'sending' || !this.#watches.has(watch)) return
    const commits = this.#model.since(watch.nextRevision)
    if (commits === null) {
      this.#end(watch)
      return
    }
    const { header } = this.#model
    const puts = commits
      .flatMap((commit) => commit.puts.filter(({ key }) => contains(watch.range, key)))
      .map(({ key, value }) => ({ key, value: Buffer.from(value) }))
    watch.nextRevision = header.revision + 1
    if (puts.length === 0) watch.state = 'idle'
    else if (this.#happens('brokenWatch')) this.#end(watch)
    else if (this.#happens('silentWatch')) watch.state = 'silent'
    else
      this.#afterLatency(() => {
        if (watch.state !== 'sending') return
        watch.state = 'idle'
        this.#deliver(() => this.#watches.has(watch) && watch.listener.puts(header, puts))
        if (this.#watches.has(watch)) this.#update(watch)
      })
  }

  #end(watch: Watch): void {
    if (watch.state === 'ending') return
    watch.state = 'ending'
    this.#afterLatency(() => this.#deliver(() => this.#watches.delete(watch) && watch.listener.ended()))
  }
}
