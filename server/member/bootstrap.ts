/**
 * Bootstraps an empty data directory, either as a single-member cluster or together with the members in `--cluster`.
 * The directory id is durable before any peer learns it, so an interrupted bootstrap resumes under the same identity.
 */
import {
  type Configuration,
  decodeCommands,
  encodeCommands,
  INTERNAL_OP,
  logIndex,
  memberOf,
  type PeerId,
  peerIdOf,
  peersOf,
} from '@leasehold/protocol'
import { bootstrapEntry } from '../machine/index.js'
import { type BootstrapAnswer, bootstrapCluster, type PeerListener, queryPeer, VERSIONS } from '../net/peers/index.js'
import type { Disk, Random } from '../ports/index.js'
import {
  bootstrapDirectory,
  directoryState,
  readPendingIdentity,
  type Store,
  writePendingIdentity,
} from '../storage/index.js'

const CLUSTER_ID_BYTES = 8
const DIRECTORY_ID_BYTES = 8

const randomId = (random: Random, bytes: number) => Buffer.from(random.bytes(bytes)).toString('hex')

export function initialConfiguration(peers: readonly PeerId[], addresses: ReadonlyMap<string, string>): Configuration {
  const voters = [...peers].sort()
  const entries = Object.fromEntries(voters.map((peer) => [peer, addresses.get(memberOf(peer))!]))
  return { voters, outgoing: [], learners: [], addresses: entries }
}

export async function isEmpty(disk: Disk): Promise<boolean> {
  return (await directoryState(disk)) === 'empty'
}

/** Bootstraps a server without a peer port. No existing cluster can reach it, so there is nothing to listen for. */
export async function bootstrapAlone(disk: Disk, memberId: string, address: string, random: Random): Promise<void> {
  const directoryId = await ensureDirectoryId(disk, memberId, random)
  const configuration = initialConfiguration([peerIdOf(memberId, directoryId)], new Map([[memberId, address]]))
  const clusterId = randomId(random, CLUSTER_ID_BYTES)
  await bootstrapDirectory(disk, { clusterId, memberId, directoryId }, bootstrapEntry(configuration))
}

/** The id of a directory that is not bootstrapped yet. It is persisted before it is returned. */
export async function ensureDirectoryId(disk: Disk, memberId: string, random: Random): Promise<string> {
  const known = await readPendingIdentity(disk)
  if (known !== null && known.memberId === memberId) return known.directoryId
  const directoryId = randomId(random, DIRECTORY_ID_BYTES)
  await writePendingIdentity(disk, { memberId, directoryId })
  return directoryId
}

export interface ClusterContext {
  readonly peerListener: PeerListener
  readonly memberId: string
  /** Peer addresses by member id: those in `--cluster`, and always this member's own. */
  readonly members: ReadonlyMap<string, string>
  /** False with `--bootstrap never`. */
  readonly mayBootstrap: boolean
  readonly random: Random
  /** Called repeatedly during the bootstrap, with a human-readable description of what it is waiting for. */
  readonly onWaiting: (what: string) => void
}

/** Bootstraps a new cluster with the listed members, or joins their existing one. Waits indefinitely for them. */
export async function bootstrapWithPeers(disk: Disk, context: ClusterContext): Promise<void> {
  const { peerListener, memberId, members, mayBootstrap, random, onWaiting } = context
  const directoryId = await ensureDirectoryId(disk, memberId, random)
  const self = peerIdOf(memberId, directoryId)
  await bootstrapCluster({
    peerListener,
    self,
    members,
    mayBootstrap,
    onWaiting,
    createCluster: (peers) => {
      const { commands } = bootstrapEntry(initialConfiguration(peers, members))
      return { clusterId: randomId(random, CLUSTER_ID_BYTES), founding: encodeCommands(commands) }
    },
    write: ({ clusterId, founding }) => {
      const first = founding === null ? null : firstConfiguration(founding)
      // A member that was added later receives the whole log from the leader, including the first entry.
      const included = first !== null && peersOf(first).includes(self)
      return bootstrapDirectory(disk, { clusterId, memberId, directoryId }, included ? bootstrapEntry(first) : null)
    },
  })
}

/** Throws if the bytes are not a bootstrap entry. */
function firstConfiguration(founding: Uint8Array): Configuration {
  const [command] = decodeCommands(founding)
  if (command?.op !== INTERNAL_OP.configure) throw new Error("a cluster's first entry must be a configuration")
  return command.configuration
}

/** The cluster's first entry, if the log still has it. */
export async function readFirstEntry(
  store: Store,
): Promise<{ bytes: Uint8Array; configuration: Configuration } | null> {
  const { firstIndex, lastIndex } = store.recovered
  let bytes: Uint8Array | null = null
  if (firstIndex === 1 && lastIndex >= 1) {
    for await (const chunk of store.entries(logIndex(1), logIndex(1)))
      for (const { commands, body } of chunk) bytes = body ?? encodeCommands(commands)
  }
  return bytes === null ? null : { bytes, configuration: firstConfiguration(bytes) }
}

/** Asks which directory listens at a peer address, and in which cluster. Null if nothing answers. */
export function probePeer(peerListener: PeerListener, self: PeerId, address: string): Promise<BootstrapAnswer | null> {
  const query = { versions: VERSIONS, peer: self, members: [memberOf(self)], founds: false }
  return queryPeer(peerListener, address, query).catch(() => null)
}

const PROBE_INTERVAL_MS = 500

/**
 * For a directory that is in no configuration it knows. Waits until a listed member's configuration includes it, or any
 * member of the cluster dials it. Resolves with the peer addresses that are known.
 */
export async function awaitMembership(
  self: PeerId,
  clusterId: string,
  { peerListener, memberId, members }: ClusterContext,
): Promise<Record<PeerId, string>> {
  let dialed = false
  const stopObserving = peerListener.observeHellos((hello) => {
    dialed ||= hello.to === self && hello.clusterId === clusterId
  })
  // Nothing else keeps the process alive yet.
  peerListener.keepAlive(true)
  try {
    while (!dialed) {
      for (const [member, address] of members) {
        if (member === memberId) continue
        const answer = await probePeer(peerListener, self, address)
        if (answer?.kind !== 'formed' || !answer.facts.names.includes(self)) continue
        const entries = answer.facts.names.map((peer) => [peer, members.get(memberOf(peer)) ?? ''] as const)
        return Object.fromEntries(entries.filter(([, at]) => at !== ''))
      }
      await new Promise<void>((resolve) => peerListener.clock.after(PROBE_INTERVAL_MS, resolve))
    }
    return {}
  } finally {
    stopObserving()
    peerListener.keepAlive(false)
  }
}
