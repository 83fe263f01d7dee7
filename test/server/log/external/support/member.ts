/** A member of an `EngineCluster`. It records what its log delivers, and exits on a fatal error, as a server does. */
import { type Command, INTERNAL_OP, incarnation, OK, wallMs } from '@leasehold/protocol'
import type { Draft, ReplicaEntry, ReplicatedLog } from '@leasehold/server/log'
import { MemoryMember } from '../../../../support/memory-member.js'
import { RecordingTelemetry } from '../../../../support/real.js'
import { detailOf, tokenOf } from '../../../../support/replies.js'
import type { VirtualNetwork } from '../../../../support/virtual-network.js'
import { acquire } from '../../../replica/support/commands.js'
import type { EngineCluster } from './cluster.js'

export type Applied = Pick<ReplicaEntry, 'index' | 'term' | 'timeMs' | 'member' | 'batch'> & { readonly body: string }

const HOUR_MS = 3_600_000

export class Member extends MemoryMember {
  declare readonly cluster: EngineCluster
  /** A member that shares its name with another one needs a network of its own. */
  declare network: VirtualNetwork
  // These describe the current process, or the last one.
  override telemetry = new RecordingTelemetry()
  applied: Applied[] = []
  leaderships: { term: number; baseMs: number }[] = []
  /** Why the process exited, until a test asks with `exited`. */
  failure: Error | null = null

  get ready(): boolean {
    return this.up && this.replica.unreadyCause === null
  }

  /** Starts a process, and does not wait for it. */
  launch(): this {
    this.telemetry = new RecordingTelemetry()
    this.applied = []
    this.leaderships = []
    const starts = this.starts + 1
    this.open().catch((error: Error) => this.starts === starts && this.state !== 'stopped' && this.onFatal(error))
    return this
  }

  override async start(): Promise<void> {
    this.launch()
    await this.cluster.waitFor(`${this.name} is ready`, () => this.ready)
  }

  override async stop(): Promise<void> {
    await super.stop()
    this.kill()
  }

  /** SIGSTOP for `ms`. */
  freeze(ms: number): void {
    this.clock.stall(ms)
    this.network.freeze(this.name)
    this.cluster.time.after(ms, () => this.network.thaw(this.name))
  }

  /** Waits until the process fails, and returns the message. */
  async exited(): Promise<string> {
    await this.cluster.waitFor(`${this.name} exits`, () => this.failure !== null)
    const { message } = this.failure!
    this.failure = null
    return message
  }

  logged(event: string): number {
    return this.telemetry.logs.filter((line) => line.event === event).length
  }

  /** An entry to append directly to the log. `label` takes the place of its member. */
  draft(label: string, commands: readonly Command[] = [{ op: INTERNAL_OP.noop }]): Draft {
    const stamp = { timeMs: this.replica.state.timeMs, wallMs: wallMs(this.clock.wallMs()) }
    return { ...stamp, member: label, incarnation: incarnation(0), batch: 0, commands }
  }

  /** Acquires a lease for an hour, and returns its token. */
  async acquire(name: string): Promise<number> {
    const reply = await this.call(acquire(name, 'h', { ttlMs: HOUR_MS }))
    if (reply.code !== OK) throw new Error(`${this.name} did not grant ${name}: ${detailOf(reply)}`)
    return tokenOf(reply)
  }

  /** Those of `names` that are held, in a linearizable read. */
  async held(names: readonly string[]): Promise<string[]> {
    await this.cluster.until(this.replica.readBarrier())
    return names.filter((name) => this.replica.state.lease(name))
  }

  /** Records the entries and leaderships that `log` passes to its listener. */
  record(log: ReplicatedLog, clusterId: string): ReplicatedLog {
    const { applied, leaderships } = this
    const start = log.start.bind(log)
    log.start = (listener) => {
      const [apply, onLeading] = [listener.apply.bind(listener), listener.onLeading.bind(listener)]
      listener.apply = (entry) => {
        const { index, term, timeMs, member, batch } = entry
        applied.push({ index, term, timeMs, member, batch, body: Buffer.from(entry.body).toString('latin1') })
        this.cluster.onApplied(clusterId, applied.at(-1)!)
        apply(entry)
      }
      listener.onLeading = (term, baseMs) => {
        leaderships.push({ term, baseMs })
        onLeading(term, baseMs)
      }
      return start(listener)
    }
    return log
  }

  protected override onFatal(error: Error): void {
    this.failure = error
    this.kill()
  }
}

/** Acquires leases one after the other, so that each has an entry of its own. Returns their names. */
export async function acquireMany(member: Member, prefix: string, count: number): Promise<string[]> {
  const names = Array.from({ length: count }, (_, at) => `${prefix}-${at}`)
  for (const name of names) await member.acquire(name)
  return names
}
