/**
 * Wraps the `Etcd` port, so that the engine acts on no answer from a foreign etcd, and on no read that is older than an
 * earlier answer. A rejected answer looks like any failed request, which the session sends again.
 *
 * etcd's cluster id is not proof enough: a rebuilt node with its old configuration has the same id, and a proxy can
 * send each request to another node. So every transaction also compares `control/cluster`.
 */
import {
  type DatabaseSize,
  type EndpointReport,
  type Etcd,
  EtcdError,
  ForeignEtcdError,
  type KeyRange,
  type Operation,
  type SurveyAnswer,
  type Transaction,
  type TransactionResult,
  type WatchListener,
} from '../../ports/index.js'
import { type ClusterValue, parseCluster, type Stored, sameBytes } from './control.js'
import type { Keys } from './keys.js'

/**
 * Makes a read a write, which etcd orders through its Raft log and so cannot answer from an old state. A deletion needs
 * no space, and creates no revision if the key is absent.
 */
export const confirmation = ({ probe }: Keys): Operation => ({ kind: 'delete', key: probe })

const isRead = ({ success, failure = [] }: Transaction): boolean =>
  success.every(({ kind }) => kind === 'get') && failure.every(({ kind }) => kind === 'get')

const withoutLast = (result: TransactionResult): TransactionResult => ({
  ...result,
  results: result.results.slice(0, -1),
})

/** Until a member has found its cluster anywhere, a wrong setting is more likely than a stray node. */
const PREFIX_HELP = 'check --etcd-prefix and --etcd'

/** What etcd charges for a put, in addition to its key and value. */
const PUT_OVERHEAD_BYTES = 256

/** etcd raises NOSPACE if this and the size of its file reach its quota, however many pages of the file are free. */
function costOf({ success, failure = [] }: Transaction): number {
  const add = (sum: number, operation: Operation): number =>
    operation.kind === 'put'
      ? sum + PUT_OVERHEAD_BYTES + Buffer.byteLength(operation.key) + operation.value.length
      : sum
  return Math.max(success.reduce(add, 0), failure.reduce(add, 0))
}

export interface Guard {
  /** The id of this member's cluster. */
  readonly clusterId: string
  readonly onForeign: (error: ForeignEtcdError) => void
}

export class GuardedEtcd implements Etcd {
  readonly #etcd: Etcd
  readonly #keys: Keys
  #guard: Guard | null = null
  #etcdClusterId: string | null = null
  /** The newest revision of the pinned etcd. */
  #revision = 0
  /** The value that every transaction compares. Null until this member has found its cluster. */
  cluster: Stored<ClusterValue> | null = null
  /** While set, requests fail with it and are not sent. Surveys continue. */
  suspended: EtcdError | null = null
  /** What etcd's quota leaves beside its largest file. A larger write fails unsent, because it would raise NOSPACE. */
  room: { readonly bytes: number; readonly file: string } | null = null
  /** The number of accepted answers. */
  answers = 0

  constructor(etcd: Etcd, keys: Keys) {
    this.#etcd = etcd
    this.#keys = keys
  }

  get endpoint(): string {
    return this.#etcd.endpoint
  }

  get revision(): number {
    return this.#revision
  }

  /** The cluster id of the etcd in use. */
  get etcdClusterId(): string | null {
    return this.#etcdClusterId
  }

  /** From now on, only an etcd that holds this cluster is used. */
  guard(guard: Guard): void {
    this.#guard = guard
    if (this.cluster === null) this.pin(null)
  }

  /** Uses the etcd with that id, for as long as it has this value. */
  use(cluster: Stored<ClusterValue>, etcdClusterId: string = cluster.etcdClusterId): void {
    this.cluster = cluster
    this.suspended = null
    this.pin(etcdClusterId)
  }

  pin(etcdClusterId: string | null): void {
    if (etcdClusterId !== this.#etcdClusterId) this.#revision = 0
    this.#etcdClusterId = etcdClusterId
    this.#etcd.pin(etcdClusterId)
  }

  async transact(transaction: Transaction): Promise<TransactionResult> {
    if (this.suspended !== null) throw this.suspended
    if (this.#guard !== null && this.cluster === null) await this.#locate(this.#guard)
    this.#checkRoom(transaction)
    const newest = this.#revision
    const result = await this.#send(transaction)
    if (this.#etcdClusterId === null) return result
    if (result.revision < newest && isRead(transaction)) return this.#confirm(transaction)
    // A write can show a lower revision only after a restore.
    this.#revision = result.revision < newest ? result.revision : Math.max(this.#revision, result.revision)
    return result
  }

  watch(range: Required<KeyRange>, revision: number, listener: WatchListener): () => void {
    return this.#etcd.watch(range, revision, listener)
  }

  async size(options?: { readonly quick: boolean }): Promise<DatabaseSize> {
    if (this.suspended !== null) throw this.suspended
    if (this.#guard !== null && this.cluster === null) await this.#locate(this.#guard)
    return this.#etcd.size(options).catch(this.#rethrow)
  }

  /** `key` must be `control/cluster`. A node that lacks its value is foreign. */
  async inspect(key: string): Promise<readonly EndpointReport[]> {
    const { cluster } = this
    return (await this.#etcd.inspect(key)).map((report) => {
      const { endpoint, error, value } = report
      if (cluster === null || error !== undefined || sameBytes(value, cluster.stored)) return report
      return {
        ...report,
        size: undefined,
        error: new ForeignEtcdError(endpoint, `does not hold cluster ${cluster.clusterId}`),
      }
    })
  }

  /** An error has no cluster id, so a transaction checks the endpoint first. */
  async isCompacted(key: string, revision: number): Promise<boolean> {
    await this.transact({ success: [] })
    return this.#etcd.isCompacted(key, revision).catch(this.#rethrow)
  }

  /** A compaction cannot compare a key, so a transaction checks the endpoint just before. */
  async compact(revision: number): Promise<void> {
    await this.transact({ success: [] })
    await this.#etcd.compact(revision).catch(this.#rethrow)
  }

  survey(transaction: Transaction, connections: number, onAnswer: (answer: SurveyAnswer) => void): Promise<void> {
    return this.#etcd.survey(transaction, connections, onAnswer)
  }

  switchEndpoint(): void {
    this.#etcd.switchEndpoint()
  }

  disconnect(endpoint: string): void {
    this.#etcd.disconnect(endpoint)
  }

  close(): void {
    this.#etcd.close()
  }

  #checkRoom(transaction: Transaction): void {
    if (this.room === null) return
    const bytes = costOf(transaction)
    if (bytes === 0 || bytes < this.room.bytes) return
    throw new EtcdError(
      'full',
      `a write of ${bytes} bytes would exceed etcd's quota, because ${this.room.file}: compact etcd, and run ` +
        '"etcdctl defrag --cluster"; Leasehold resumes by itself',
    )
  }

  /** The cluster's keys name the etcd that they belong in, so a copy in another etcd is recognized too. */
  async #locate({ clusterId }: Guard): Promise<void> {
    const { endpoint } = this
    const result = await this.#etcd.transact({ success: [{ kind: 'get', key: this.#keys.cluster }] })
    const cluster = parseCluster(result.results[0]?.[0]?.value)
    if (this.cluster !== null) return
    if (cluster?.clusterId !== clusterId)
      this.#reject(endpoint, `does not hold cluster ${clusterId} under ${this.#keys.prefix}`, PREFIX_HELP)
    if (cluster.etcdClusterId !== result.clusterId)
      this.#reject(endpoint, `has the cluster id ${result.clusterId} instead of ${cluster.etcdClusterId}`)
    this.use(cluster)
  }

  async #send(transaction: Transaction): Promise<TransactionResult> {
    const { cluster, endpoint } = this
    if (cluster === null) return this.#etcd.transact(transaction)
    const key = this.#keys.cluster
    const { compare = [], success, failure = [] } = transaction
    const guarded: Transaction = {
      compare: [...compare, { key, value: cluster.stored }],
      success,
      failure: [...failure, { kind: 'get', key }],
    }
    const result = await this.#etcd.transact(guarded).catch(this.#rethrow)
    if (!result.succeeded && !sameBytes(result.results.at(-1)?.[0]?.value, cluster.stored))
      this.#reject(endpoint, `does not hold cluster ${cluster.clusterId}`)
    this.answers++
    return result.succeeded ? result : withoutLast(result)
  }

  /** A write in either branch is enough, and the one in `success` cannot run on a foreign etcd. */
  async #confirm(read: Transaction): Promise<TransactionResult> {
    const result = await this.#send({ ...read, success: [...read.success, confirmation(this.#keys)] })
    this.#revision = result.revision
    return result.succeeded ? withoutLast(result) : result
  }

  #reject(endpoint: string, what: string, help?: string): never {
    this.disconnect(endpoint)
    return this.#rethrow(new ForeignEtcdError(endpoint, what, help))
  }

  readonly #rethrow = (error: unknown): never => {
    if (error instanceof ForeignEtcdError) this.#guard?.onForeign(error)
    throw error
  }
}
