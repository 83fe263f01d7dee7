/** The cluster of a chaos scenario. It owns the member processes and their disks. */
import { mkdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { memberAddress, type Network } from '#bench/system/network.js'
import { freePorts } from '#bench/system/ports.js'
import { ChaosMember } from './member.js'
import { SmallDisk } from './small-disk.js'

export interface ChaosClusterOptions {
  readonly members: number
  /** An existing folder that only this cluster uses. */
  readonly folder: string
  /** If null, all members run on loopback and cannot be partitioned. */
  readonly network: Network | null
  /** Whether each data directory gets its own small volume. */
  readonly smallDisks: boolean
}

const CLIENT_PORT = 7420
const PEER_PORT = 7421
const LEADER_MS_MAX = 15_000

export class ChaosCluster {
  readonly members: readonly ChaosMember[]
  readonly network: Network | null
  readonly disks: readonly SmallDisk[]

  private constructor(members: readonly ChaosMember[], network: Network | null, disks: readonly SmallDisk[]) {
    this.members = members
    this.network = network
    this.disks = disks
  }

  /** Resolves once all members are ready. */
  static async open({ members: count, folder, network, smallDisks }: ChaosClusterOptions): Promise<ChaosCluster> {
    const numbers = Array.from({ length: count }, (_, i) => i + 1)
    const ports = network === null ? await freePorts(2 * count) : []
    const clientAt = (n: number) =>
      network === null ? `127.0.0.1:${ports[n - 1]}` : `${memberAddress(n)}:${CLIENT_PORT}`
    const peerAt = (n: number) =>
      network === null ? `127.0.0.1:${ports[count + n - 1]}` : `${memberAddress(n)}:${PEER_PORT}`
    const list = numbers.map((n) => `n${n}=${peerAt(n)}`).join(',')
    const disks: SmallDisk[] = []
    const members = numbers.map((number) => {
      const peering = count === 1 ? [] : ['--peer-listen', peerAt(number), '--cluster', list]
      const insecure = network === null ? [] : ['--insecure']
      const flags = ['--listen', clientAt(number), '--log-format', 'json', ...peering, ...insecure]
      const dataPath = join(folder, `n${number}`, 'data')
      const commandPrefix = network?.commandPrefix(number) ?? []
      return new ChaosMember({ number, dataPath, url: `http://${clientAt(number)}`, flags, commandPrefix })
    })
    const cluster = new ChaosCluster(members, network, disks)
    try {
      for (const { name } of members) {
        const path = join(folder, name)
        await mkdir(path, { recursive: true })
        if (smallDisks) disks.push(new SmallDisk(path))
      }
      for (const member of members) member.start()
      await Promise.all(members.map((member) => member.ready()))
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  /** Waits until a majority of members report the same leader, and returns it. */
  async leader(): Promise<ChaosMember> {
    const endMs = performance.now() + LEADER_MS_MAX
    while (performance.now() < endMs) {
      // A majority must agree, because a deposed leader still reports itself for a while.
      const reported = await Promise.all(this.members.map((member) => (member.alive ? member.leader() : null)))
      const leader = this.members.find(
        ({ name }) => reported.filter((leaderName) => leaderName === name).length > this.members.length / 2,
      )
      if (leader !== undefined) return leader
      await sleep(30)
    }
    throw new Error('no leader was elected in time')
  }

  others(excluded: ChaosMember): ChaosMember[] {
    return this.members.filter((member) => member !== excluded)
  }

  /** Undoes all faults, and resolves once all members are ready. */
  async heal(): Promise<void> {
    this.network?.heal()
    for (const disk of this.disks) disk.free()
    for (const member of this.members) {
      member.signal('SIGCONT')
      if (!member.alive) member.start()
    }
    await Promise.all(this.members.map((member) => member.ready()))
  }

  /** Exit status and last output of each member process that exited unexpectedly. */
  get unexpectedExits(): string[] {
    return this.members.flatMap(({ unexpectedExits }) => unexpectedExits)
  }

  async close(): Promise<void> {
    this.network?.heal()
    await Promise.all(this.members.map((member) => member.end('SIGKILL')))
    for (const disk of this.disks) disk.close()
    for (const { dataPath } of this.members) await rm(dataPath, { recursive: true, force: true })
  }
}
