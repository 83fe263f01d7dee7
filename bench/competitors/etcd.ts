/**
 * Driver for etcd: three members of Debian's etcd-server with default settings, driven over gRPC like its client
 * libraries do. A cycle is a lock with a lease: grant a lease, put the key under it if absent, revoke the lease. A
 * renewal is a keepalive on a stream, which the leader answers from memory without replicating it.
 */
import { spawnSync } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Done, Unit } from '../load/driver.js'
import { fill } from '../load/fill.js'
import { freePorts } from '../system/ports.js'
import { PEER_MEMBERS, type Peer, type PeerCluster } from './competitor.js'
import { Grpc } from './grpc.js'
import { Program, untilReady } from './process.js'
import { fieldOf, message } from './protobuf.js'

const TTL_S = 60
const RPC = {
  grant: '/etcdserverpb.Lease/LeaseGrant',
  revoke: '/etcdserverpb.Lease/LeaseRevoke',
  keepAlive: '/etcdserverpb.Lease/LeaseKeepAlive',
  txn: '/etcdserverpb.KV/Txn',
  status: '/etcdserverpb.Maintenance/Status',
}
const VERSION = 0
const EQUAL = 0

/** Encodes a transaction that puts the key under the lease if the key does not exist (its version is 0). */
function putIfNew(key: string, lease: number): Uint8Array {
  const compare = message([1, EQUAL], [2, VERSION], [3, key], [4, 0])
  const put = message([1, key], [2, 'x'], [3, lease])
  return message([1, compare], [2, message([2, put])])
}

class EtcdCluster implements PeerCluster {
  readonly #processes: readonly Program[]
  readonly #folder: string
  readonly #connections: readonly Grpc[]
  /** The next lease ID. The driver chooses IDs so that they fit in a JavaScript number. */
  #nextLeaseId = 1_000_000

  constructor(programs: readonly Program[], folder: string, links: readonly Grpc[]) {
    this.#processes = programs
    this.#folder = folder
    this.#connections = links
  }

  cycles(label: string): Unit {
    return (slot: number, done: Done) => {
      const link = this.#connections[slot % this.#connections.length]!
      const lease = this.#nextLeaseId++
      this.#grant(link, lease, (granted) => {
        if (!granted) return done(false)
        link.call(RPC.txn, putIfNew(`${label}/${lease}`, lease), (reply) => {
          if (reply === null || fieldOf(reply, 2) !== 1n) return done(false)
          link.call(RPC.revoke, message([1, lease]), (revoked) => done(revoked !== null))
        })
      })
    }
  }

  #grant(link: Grpc, lease: number, done: (ok: boolean) => void): void {
    link.call(RPC.grant, message([1, TTL_S], [2, lease]), (reply) => done(reply !== null))
  }

  async renewals(count: number): Promise<Unit> {
    const first = this.#nextLeaseId
    this.#nextLeaseId += count
    const linkOf = (n: number) => n % this.#connections.length
    await fill(count, 64, (n, done) => this.#grant(this.#connections[linkOf(n)]!, first + n, done))
    const waiting = new Map<number, Done>()
    const streams = this.#connections.map((link) =>
      link.stream(RPC.keepAlive, (reply) => {
        const lease = Number(fieldOf(reply, 2) ?? 0n)
        const done = waiting.get(lease)
        waiting.delete(lease)
        done?.(Number(fieldOf(reply, 3) ?? 0n) > 0)
      }),
    )
    let next = 0
    return (_slot: number, done: Done) => {
      const n = next++ % count
      waiting.set(first + n, done)
      streams[linkOf(n)]!(message([1, first + n]))
    }
  }

  async close(): Promise<void> {
    for (const link of this.#connections) link.close()
    await Promise.all(this.#processes.map((program) => program.close()))
    await rm(this.#folder, { recursive: true, force: true })
  }
}

/** Returns the leader's client URL, or null if there is no leader yet. */
async function leaderOf(urls: readonly string[]): Promise<string | null> {
  for (const url of urls) {
    const link = await Grpc.open(url)
    const status = await new Promise<Buffer | null>((resolve) => link.call(RPC.status, message(), resolve))
    link.close()
    const header = status === null ? undefined : fieldOf(status, 1)
    if (status === null || !(header instanceof Uint8Array)) continue
    const leader = fieldOf(status, 4)
    if (leader !== undefined && leader === fieldOf(header, 2)) return url
  }
  return null
}

export const etcd: Peer = {
  name: 'etcd',
  about:
    "etcd: Debian's etcd-server with default settings, gRPC over Node's HTTP/2 to the leader. A cycle is LeaseGrant + Txn + LeaseRevoke; a renewal is a LeaseKeepAlive.",
  missing: () => (spawnSync('etcd', ['--version']).status === 0 ? null : 'etcd is not installed (Debian: etcd-server)'),
  async start(parent, connections) {
    const folder = await mkdtemp(join(parent, 'etcd-'))
    const ports = await freePorts(2 * PEER_MEMBERS)
    const members = Array.from({ length: PEER_MEMBERS }, (_, i) => ({
      name: `e${i + 1}`,
      client: `http://127.0.0.1:${ports[2 * i]}`,
      peer: `http://127.0.0.1:${ports[2 * i + 1]}`,
    }))
    const cluster = members.map(({ name, peer }) => `${name}=${peer}`).join(',')
    const programs = members.map(({ name, client, peer }) => {
      const listen = ['--listen-client-urls', client, '--advertise-client-urls', client, '--listen-peer-urls', peer]
      const join_ = ['--initial-advertise-peer-urls', peer, '--initial-cluster', cluster]
      return new Program('etcd', ['--name', name, '--data-dir', join(folder, name), ...listen, ...join_], folder)
    })
    const links: Grpc[] = []
    try {
      let leader: string | null = null
      await untilReady(programs, async () => {
        leader = await leaderOf(members.map(({ client }) => client))
        return leader !== null
      })
      for (let i = 0; i < connections; i++) links.push(await Grpc.open(leader!))
      return new EtcdCluster(programs, folder, links)
    } catch (error) {
      await new EtcdCluster(programs, folder, links).close()
      throw error
    }
  },
}
