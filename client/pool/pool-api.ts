/** The pools of one client: those that it has a map of, and what is asked of a member about pools as such. */

import {
  checkName,
  checkNatural,
  checkPoolSpec,
  OP,
  type PoolChangedFields,
  type PoolListFields,
  type PoolRow,
  poolFields,
  poolOfFields,
} from '@leasehold/protocol'
import { checked, invalidArgument } from '../errors.js'
import { PAGE_OPTIONS, pageQuery, parseCallOptions, WAIT_OPTIONS } from '../rpc/call-options.js'
import { ask, expectOk, okOrNull, sendMutation } from '../rpc/request.js'
import type { WaitOptions } from '../types.js'
import { heedOptions, type Known } from '../util/unknown-options.js'
import { PoolFile } from './map-file.js'
import { PoolMirror, type PoolMirrorDeps } from './map-mirror.js'
import { Pool, type PoolDeps } from './pool.js'
import type { PoolChangeOptions, PoolInfo, PoolListOptions, PoolOptions, PoolPage, PoolInput } from './types.js'

const OPTIONS: Known<PoolOptions> = { file: true }
const CHANGE_OPTIONS: Known<PoolChangeOptions> = { ...WAIT_OPTIONS, ifVersion: true }

/** Of which there is a map here; as many as a member lets a session watch. */
const POOLS_MAX = 64

export type PoolApiDeps = PoolDeps &
  PoolMirrorDeps & {
    /** Builds the same dependencies again, with a new session that belongs to no cluster yet. */
    readonly reassemble: () => PoolApiDeps
  }

interface Open {
  readonly pool: Pool
  readonly mirror: PoolMirror
  /** The path of its map. */
  file: string | undefined
}

export class ClientPools {
  readonly #deps: PoolApiDeps
  /** For maps, shards and workers: another one than the client's where its endpoints have moved on to another cluster. */
  #mapDeps: PoolApiDeps
  readonly #open = new Map<string, Open>()

  constructor(deps: PoolApiDeps) {
    this.#deps = deps
    this.#mapDeps = deps
  }

  /** Tenants of all pools whose shards are remembered. */
  get size(): number {
    let size = 0
    for (const { pool } of this.#open.values()) size += pool.size
    return size
  }

  pool(name: string, options: PoolOptions): Pool {
    heedOptions(this.#deps, 'pool', options, OPTIONS)
    const { file } = options
    const open = this.#open.get(name) ?? this.#begin(name)
    if (file !== undefined && open.file === undefined) {
      open.file = file
      open.mirror.keepIn(new PoolFile(file, name, this.#deps.warn))
    }
    if (file !== undefined && file !== open.file)
      throw invalidArgument(`the map of ${name} is kept in ${open.file} already`)
    return open.pool
  }

  #begin(name: string): Open {
    if (this.#open.size >= POOLS_MAX) throw invalidArgument(`a client has the maps of ${POOLS_MAX} pools at most`)
    const deps = () => this.#mapDeps
    const mirror = new PoolMirror({
      name: checked(() => checkName(name, 'name')),
      deps,
      foreign: () => this.#moveOn(),
    })
    const open = { pool: new Pool(mirror, deps), mirror, file: undefined }
    this.#open.set(name, open)
    return open
  }

  async close(): Promise<void> {
    await Promise.all([...this.#open.values()].map(({ mirror }) => mirror.close()))
    if (this.#mapDeps !== this.#deps) await end(this.#mapDeps)
  }

  /**
   * All endpoints belong to another cluster: one that was restored from a backup, say. Leases of the old one mean nothing there, but work has to go somewhere, so its
   * maps are taken.
   */
  #moveOn(): void {
    const before = this.#mapDeps
    this.#mapDeps = before.reassemble()
    this.#deps.warn('all endpoints belong to another cluster now: the maps of pools are taken from there')
    for (const { mirror } of this.#open.values()) mirror.moved(before)
    if (before !== this.#deps) void end(before)
  }

  async set(name: string, wish: PoolInput, options: PoolChangeOptions): Promise<number> {
    const asked = parseCallOptions(this.#deps, 'setPool', options, CHANGE_OPTIONS)
    const args = checked(() => [checkName(name, 'name'), ...poolFields(checkPoolSpec(wish)), conditionOf(options)])
    return (await sendMutation(this.#deps, { op: OP.poolSet, args, read: readVersion }, asked))!
  }

  async delete(name: string, options: PoolChangeOptions): Promise<boolean> {
    const asked = parseCallOptions(this.#deps, 'deletePool', options, CHANGE_OPTIONS)
    const args = checked(() => [checkName(name, 'name'), conditionOf(options)])
    return (await sendMutation(this.#deps, { op: OP.poolDelete, args, read: readVersion }, asked)) !== null
  }

  async get(name: string, options: WaitOptions): Promise<PoolInfo | null> {
    const asked = parseCallOptions(this.#deps, 'getPool', options)
    const checkedName = checked(() => checkName(name, 'name'))
    const read = okOrNull('POOL_NOT_FOUND', ([row]: readonly [PoolRow]) => infoOf(row))
    return ask(this.#deps, { op: OP.poolGet, body: () => [checkedName], read }, asked)
  }

  async list(options: PoolListOptions): Promise<PoolPage> {
    const asked = parseCallOptions(this.#deps, 'listPools', options, PAGE_OPTIONS)
    const query = pageQuery(options)
    const read = expectOk(([pools, next]: PoolListFields) => ({ pools: pools.map(infoOf), next }))
    return ask(this.#deps, { op: OP.poolList, body: () => query, read }, asked)
  }
}

async function end({ calls, closing, connections }: PoolApiDeps): Promise<void> {
  closing.abort()
  calls.close(true)
  await connections.close()
}

const readVersion = okOrNull('POOL_NOT_FOUND', ([version]: PoolChangedFields) => version)

const conditionOf = ({ ifVersion }: PoolChangeOptions): number | null =>
  ifVersion === undefined ? null : checkNatural(ifVersion, 'ifVersion')

function infoOf([name, epoch, version, up, down, waiting, forgotten, frozen, tenants, spec]: PoolRow): PoolInfo {
  return { name, epoch, version, up, down, waiting, forgotten, frozen, tenants, ...poolOfFields(spec, 0) }
}
