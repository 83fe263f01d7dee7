/** Raw sessions to all members of a cluster, for loads that go on while members are killed. */
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'
import { openSessions, type RawSession } from './session.js'

const EACH = 4

export class MemberSessions {
  readonly #cluster: Cluster
  readonly #name: string
  /** In the order of the cluster's servers; none for a member that is gone. */
  readonly #open: RawSession[][]
  #round = 0

  private constructor(cluster: Cluster, name: string, open: RawSession[][]) {
    this.#cluster = cluster
    this.#name = name
    this.#open = open
  }

  static async open(cluster: Cluster, name: string): Promise<MemberSessions> {
    const open = await Promise.all(cluster.servers.map((one) => openSessions(one.url, EACH, `${name}-${one.name}`)))
    return new MemberSessions(cluster, name, open)
  }

  /** Members take turns, and so do the sessions of each. */
  next(): RawSession {
    const there = this.#open.filter(({ length }) => length > 0)
    const member = there[++this.#round % there.length]!
    return member[this.#round % member.length]!
  }

  /** Kills a member with -9, starts it again at once, and goes on with it as soon as it is ready. */
  async kill(server: ServerProcess, killed = () => {}): Promise<void> {
    const at = this.#cluster.servers.indexOf(server)
    const lost = this.#open[at]!
    this.#open[at] = []
    await server.kill()
    killed()
    server.respawn()
    await server.ready()
    for (const session of lost) session.close()
    this.#open[at] = await openSessions(server.url, EACH, `${this.#name}-${server.name}-again`)
  }

  close(): void {
    for (const session of this.#open.flat()) session.close()
  }
}
