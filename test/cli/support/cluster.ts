/** A cluster of real server processes on free ports, killed when the test ends. */
import { join } from 'node:path'
import type { Test } from 'tap'
import { freePorts } from '#bench/system/ports.js'
import { inProcess, type Started, scratch, startLeasehold } from './process.js'

export interface ClusterBody {
  readonly clusterId: string
  readonly leader: string | null
  readonly term: number
  readonly members: readonly {
    readonly id: string
    readonly role: string
    readonly url: string | null
    readonly peerUrl: string | null
    readonly voter: boolean
    readonly appliedIndex: number | null
    readonly directoryId: string
  }[]
}

export class TestCluster {
  readonly folder: string
  readonly #flags: readonly string[] | ((name: string) => readonly string[])
  readonly #ports = new Map<string, { readonly client: number; readonly peer: number }>()
  readonly running = new Map<string, Started>()
  /** Sent with requests for the cluster's status. */
  headers: Record<string, string> = {}
  /** For the members that `start` starts. */
  nodeFlags: readonly string[] = []

  /** `flags` are extra flags for every member. */
  constructor(t: Test, flags: readonly string[] | ((name: string) => readonly string[]) = []) {
    this.folder = scratch(t)
    this.#flags = flags
    t.teardown(async () => {
      for (const { child } of this.running.values()) child.kill('SIGKILL')
      await Promise.all([...this.running.values()].map(({ done }) => done))
    })
  }

  /** Reserves ports for these members. */
  async plan(...names: string[]): Promise<void> {
    const ports = await freePorts(2 * names.length)
    names.forEach((name, at) => {
      this.#ports.set(name, { client: ports[2 * at]!, peer: ports[2 * at + 1]! })
    })
  }

  url(name: string): string {
    return `http://127.0.0.1:${this.#ports.get(name)!.client}`
  }
  peerAddress(name: string): string {
    return `127.0.0.1:${this.#ports.get(name)!.peer}`
  }
  data(name: string): string {
    return join(this.folder, name)
  }

  /** Starts a member as a standalone server, without `--cluster`. */
  startAlone(name: string, ...more: string[]): Started {
    return this.startRestored(name, this.data(name), ...more)
  }

  /** Like `startAlone`, on an existing directory. */
  startRestored(name: string, data: string, ...more: string[]): Started {
    const listen = this.url(name).slice('http://'.length)
    const started = startLeasehold(['serve', '--name', name, '--data', data, '--listen', listen, ...more])
    this.running.set(name, started)
    return started
  }

  /** Starts a member. By default, `--cluster` lists all planned members and it listens on its planned port. */
  start(
    name: string,
    listed: readonly string[] = [...this.#ports.keys()],
    listen = this.url(name).slice('http://'.length),
  ): Started {
    const cluster = listed.map((one) => `${one}=${this.peerAddress(one)}`).join()
    const flags = { name, data: this.data(name), listen, 'peer-listen': this.peerAddress(name), cluster }
    const args = Object.entries(flags).flatMap(([flag, value]) => (value === '' ? [] : [`--${flag}`, value]))
    const more = typeof this.#flags === 'function' ? this.#flags(name) : this.#flags
    const started = startLeasehold(['serve', ...args, ...more], {}, undefined, this.nodeFlags)
    this.running.set(name, started)
    return started
  }

  async kill(name: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const { child, done } = this.running.get(name)!
    child.kill(signal)
    await done
    this.running.delete(name)
  }

  async body(name: string): Promise<ClusterBody> {
    const response = await fetch(`${this.url(name)}/v1/cluster`, { headers: this.headers })
    if (!response.ok) throw new Error(`${name} returned ${response.status}`)
    return (await response.json()) as ClusterBody
  }

  /** Runs `leasehold cluster ...` at a member, retrying while the leader is new or a learner is behind. */
  async change(at: string, ...args: string[]): Promise<ClusterBody> {
    for (;;) {
      const { code, out, err } = await inProcess(['cluster', ...args, '--url', this.url(at), '--json'])
      if (code === 0) return JSON.parse(out) as ClusterBody
      if (!out.includes('MEMBERSHIP_CONFLICT')) throw new Error(`cluster ${args.join(' ')}: ${err}`)
      await new Promise((resolve) => setTimeout(resolve, 100))
    }
  }

  /** Polls the member's cluster status until it matches. */
  async until(name: string, matches: (body: ClusterBody) => boolean): Promise<ClusterBody> {
    for (;;) {
      const body = await this.body(name).catch(() => null)
      if (body !== null && matches(body)) return body
      await new Promise((resolve) => setTimeout(resolve, 25))
    }
  }

  async #ready(name: string): Promise<void> {
    while (!(await fetch(`${this.url(name)}/readyz`)).ok) await new Promise((resolve) => setTimeout(resolve, 25))
  }

  /** Waits until all of these members are ready and agree on the leader. Returns the leader. */
  async settled(...names: string[]): Promise<string> {
    await Promise.all(names.map((name) => this.running.get(name)!.waitForOutput('"event":"serving"')))
    const [first] = await Promise.all(names.map((name) => this.until(name, ({ leader }) => leader !== null)))
    const { leader } = first!
    await Promise.all(names.map((name) => this.until(name, (body) => body.leader === leader)))
    // A member rejects requests until its incarnation is registered, even if it knows the leader.
    await Promise.all(names.map((name) => this.#ready(name)))
    return leader!
  }
}
