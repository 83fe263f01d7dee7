/**
 * Whether what makes the state grow may be taken. Every entry comes onto every disk, so it is judged for the cluster, not for the
 * member that is asked: nothing that grows while the leader's disk is low, or while those that answer and have room are no majority. A low
 * disk among three is not in the way; two are, since the cluster would end with them.
 *
 * Members refuse at their own door, as far as they know. What came through another's a moment before reaches the leader in a batch
 * that has its number already: there a beat takes the place of each command that is refused, before the batch comes into the log. A beat does
 * nothing, every member applies the same, and the origin sees by it that its command was not executed. So a batch is still executed
 * at most once, whoever leads when it is sent again, and the renewals in it are executed with it.
 */
import { type Command, INTERNAL_OP, OP, type PeerId } from '@leasehold/protocol'
import type { ReplicatedLog } from '../../log/index.js'
import { areMajority } from '../../log/index.js'
import type { Headroom } from '../../storage/index.js'
import type { PeerHealth } from '../membership/peer-health.js'
import { SWITCHED_OVER } from '../propose/auth-barrier.js'
import type { Batch } from '../propose/batch.js'
import { isRemembered } from '../propose/dedup-limit.js'
import { BEAT } from '../propose/internal-commands.js'
import type { AppliedState } from '../state-machine.js'

export const DISK_LOW = 'disks are nearly full, so nothing that grows is taken; nothing was executed'

export interface GrowthOptions {
  readonly self: PeerId
  readonly headroom: Pick<Headroom, 'low'>
  readonly standings: Pick<PeerHealth, 'low' | 'heardOf'>
  readonly log: Pick<ReplicatedLog, 'status'>
  readonly state: () => AppliedState
}

export class Growth {
  readonly #options: GrowthOptions
  #leader: PeerId | null = null
  /** As of the last judgement. */
  refused = false

  constructor(options: GrowthOptions) {
    this.#options = options
  }

  /** Somebody leads from now on, or nobody. */
  led(leader: PeerId | null): void {
    this.#leader = leader
    this.judge()
  }

  /** At every tick: it costs nothing while no disk is low. */
  judge(): void {
    this.refused = this.#verdict()
  }

  /** This peer has said that it has room: leadership may go there. */
  hasRoom(peer: PeerId): boolean {
    return this.#options.standings.low.get(peer) === false
  }

  /** The other voters that are connected and have reported free space are a majority. */
  get othersHaveRoom(): boolean {
    const { standings, state } = this.#options
    const known = state().configuration
    return known !== null && areMajority(known, (peer) => this.hasRoom(peer) && standings.heardOf.has(peer))
  }

  /** These commands, or what takes the place of those that grow and are no retries. The same array where nothing is refused. */
  admitted(commands: readonly Command[]): readonly Command[] {
    if (!this.refused || !commands.some(grows)) return commands
    const state = this.#options.state()
    return commands.map((command) => (grows(command) && !isRemembered(state, command) ? BEAT : command))
  }

  #verdict(): boolean {
    const { self, headroom, standings, log, state } = this.#options
    const low = (peer: PeerId) => (peer === self ? headroom.low : standings.low.get(peer) === true)
    if (!headroom.low && ![...standings.low.values()].includes(true)) return false
    if (this.#leader !== null && low(this.#leader)) return true
    const known = state().configuration
    if (known === null) return headroom.low
    // Who answers only a leader knows; the others leave it to it.
    const silent = new Set(log.status.peers.filter(({ active }) => active === false).map(({ peer }) => peer))
    return !areMajority(known, (peer) => !low(peer) && !silent.has(peer))
  }
}

/** What takes up room for longer than a moment. */
const GROWING: ReadonlySet<number> = new Set([
  OP.acquire,
  OP.quotaSet,
  OP.poolSet,
  OP.workerJoin,
  OP.shardAssign,
  OP.keyPlanSet,
])

export function grows({ op }: Command): boolean {
  return GROWING.has(op)
}

/** A command of a client stood here, and was refused: members themselves put no beats into counted batches. */
export function wasRefused({ op }: Command): boolean {
  return op === INTERNAL_OP.beat
}

export const whyRefused = ({ guarded }: Batch, { access }: AppliedState): string =>
  access.on && !guarded ? SWITCHED_OVER : DISK_LOW
