/** The pools of one client: those that it has a map of, and what is asked of a member about pools as such. */
import {
  checkLimit,
  checkName,
  checkNatural,
  checkPoolSpec,
  checkPrefix,
  ERRORS,
  LIMITS,
  OP,
  type Op,
  type PoolChangedFields,
  type PoolListFields,
  type PoolRow,
  poolFields,
  poolOfFields,
} from '@leasehold/protocol'
import { parseCallOptions } from '../core/call-options.js'
import type { Core } from '../core/context.js'
import { heedOptions, type Known, WAIT_OPTIONS } from '../core/unknown-options.js'
import { checked, LeaseholdError } from '../errors.js'
import { change } from '../rpc/mutation.js'
import { type AskOptions, ask, isOk, outcomeError } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import { PoolFile } from './map-file.js'
import { PoolMirror } from './map-mirror.js'
import { Pool } from './pool.js'
import type { PoolChangeOptions, PoolInfo, PoolListOptions, PoolOptions, PoolPage, PoolWish } from './types.js'

const OPTIONS: Known<PoolOptions> = { file: true }
const CHANGE_OPTIONS: Known<PoolChangeOptions> = { ...WAIT_OPTIONS, ifVersion: true }
const LIST_OPTIONS: Known<PoolListOptions> = { ...WAIT_OPTIONS, prefix: true, after: true, limit: true }

/** Of which there is a map here; as many as a member lets a session watch. */
const POOLS_MAX = 64

interface Open {
  readonly pool: Pool
  readonly mirror: PoolMirror
  /** The path of its map. */
  file: string | undefined
}

export class ClientPools {
  readonly #core: Core
  /** For maps, shards and workers: another one than the client's where its endpoints have moved on to another cluster. */
  #mapCore: Core
  readonly #open = new Map<string, Open>()

  constructor(core: Core) {
    this.#core = core
    this.#mapCore = core
  }

  /** Tenants of all pools whose shards are remembered. */
  get size(): number {
    let size = 0
    for (const { pool } of this.#open.values()) size += pool.size
    return size
  }

  pool(name: string, options: PoolOptions): Pool {
    heedOptions(this.#core, 'pool', options, OPTIONS)
    const { file } = options
    const open = this.#open.get(name) ?? this.#begin(name)
    if (file !== undefined && open.file === undefined) {
      open.file = file
      open.mirror.keepIn(new PoolFile(file, name, this.#core.warn))
    }
    if (file !== undefined && file !== open.file) throw refused(`the map of ${name} is kept in ${open.file} already`)
    return open.pool
  }

  #begin(name: string): Open {
    if (this.#open.size >= POOLS_MAX) throw refused(`a client has the maps of ${POOLS_MAX} pools at most`)
    const core = () => this.#mapCore
    const mirror = new PoolMirror({
      name: checked(() => checkName(name, 'name')),
      core,
      foreign: () => this.#moveOn(),
    })
    const open = { pool: new Pool(mirror, core), mirror, file: undefined }
    this.#open.set(name, open)
    return open
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open.values()].map(({ mirror }) => mirror.close()))
    if (this.#mapCore !== this.#core) await end(this.#mapCore)
  }

  /**
   * All endpoints belong to another cluster: one that was restored from a backup, say. Leases of the old one mean nothing there, but work has to go somewhere, so its
   * maps are taken.
   */
  #moveOn(): void {
    const before = this.#mapCore
    this.#mapCore = before.anew()
    this.#core.warn('all endpoints belong to another cluster now: the maps of pools are taken from there')
    for (const { mirror } of this.#open.values()) mirror.moved(before)
    if (before !== this.#core) void end(before)
  }

  async set(name: string, wish: PoolWish, options: PoolChangeOptions): Promise<number> {
    const asked = parseCallOptions(this.#core, 'setPool', options, CHANGE_OPTIONS)
    const wanted = checked(() => [checkName(name, 'name'), ...poolFields(checkPoolSpec(wish)), conditionOf(options)])
    return (await this.#change(OP.poolSet, wanted, asked))!
  }

  async delete(name: string, options: PoolChangeOptions): Promise<boolean> {
    const asked = parseCallOptions(this.#core, 'deletePool', options, CHANGE_OPTIONS)
    const wanted = checked(() => [checkName(name, 'name'), conditionOf(options)])
    return (await this.#change(OP.poolDelete, wanted, asked)) !== null
  }

  async get(name: string, options: WaitOptions): Promise<PoolInfo | null> {
    const asked = parseCallOptions(this.#core, 'getPool', options)
    const checkedName = checked(() => checkName(name, 'name'))
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return infoOf((fields as readonly [PoolRow])[0])
      if (code === ERRORS.POOL_NOT_FOUND.wire) return null
      throw outcomeError(code, fields)
    }
    return ask(this.#core, { op: OP.poolGet, body: () => [checkedName], read }, asked)
  }

  async list(options: PoolListOptions): Promise<PoolPage> {
    const asked = parseCallOptions(this.#core, 'listPools', options, LIST_OPTIONS)
    const { prefix = '', after = null, limit = LIMITS.pageDefault } = options
    const query = checked(() => [
      checkPrefix(prefix, 'prefix'),
      after === null ? null : checkName(after, 'after'),
      checkLimit(limit),
    ])
    const read = (code: number, fields: readonly unknown[]): PoolPage => {
      if (!isOk(code)) throw outcomeError(code, fields)
      const [pools, next] = fields as PoolListFields
      return { pools: pools.map(infoOf), next }
    }
    return ask(this.#core, { op: OP.poolList, body: () => query, read }, asked)
  }

  /** The version; null where there is no such pool. */
  #change(op: Op, wanted: readonly unknown[], options: AskOptions): Promise<number | null> {
    const read = (code: number, fields: readonly unknown[]) => {
      if (isOk(code)) return (fields as PoolChangedFields)[0]
      if (code === ERRORS.POOL_NOT_FOUND.wire) return null
      throw outcomeError(code, fields)
    }
    return change(this.#core, { op, wanted, read }, options)
  }
}

async function end({ calls, closing, contact }: Core): Promise<void> {
  closing.abort()
  calls.close(true)
  await contact.close()
}

const refused = (detail: string) => new LeaseholdError('INVALID_ARGUMENT', detail, { executed: 'no' })

const conditionOf = ({ ifVersion }: PoolChangeOptions): number | null =>
  ifVersion === undefined ? null : checkNatural(ifVersion, 'ifVersion')

function infoOf([name, epoch, version, up, down, waiting, forgotten, frozen, tenants, spec]: PoolRow): PoolInfo {
  return { name, epoch, version, up, down, waiting, forgotten, frozen, tenants, ...poolOfFields(spec, 0) }
}
