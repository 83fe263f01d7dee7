/** Raw sessions to every member of a cluster, for loads that continue while members are killed. */
import type { Cluster } from '../system/cluster.js'
import type { ServerProcess } from '../system/server.js'
import { openSessions, type RawSession } from './session.js'

const SESSIONS_PER_MEMBER = 4

export class MemberSessions {
  readonly #cluster: Cluster
  readonly #name: string
  /** Indexed like the cluster's servers. Empty for a member that is down. */
  readonly #open: RawSession[][]
  #round = 0

  private constructor(cluster: Cluster, name: string, open: RawSession[][]) {
    this.#cluster = cluster
    this.#name = name
    this.#open = open
  }

  static async open(cluster: Cluster, name: string): Promise<MemberSessions> {
    const open = await Promise.all(
      cluster.servers.map((one) => openSessions(one.url, SESSIONS_PER_MEMBER, `${name}-${one.name}`)),
    )
    return new MemberSessions(cluster, name, open)
  }

  /** Picks a session round-robin among the live members. */
  next(): RawSession {
    const live = this.#open.filter(({ length }) => length > 0)
    const member = live[++this.#round % live.length]!
    return member[this.#round % member.length]!
  }

  /** Kills a member with SIGKILL, restarts it immediately, and reconnects once it is ready. */
  async kill(server: ServerProcess, onKilled = () => {}): Promise<void> {
    const at = this.#cluster.servers.indexOf(server)
    const lost = this.#open[at]!
    this.#open[at] = []
    await server.kill()
    onKilled()
    server.respawn()
    await server.ready()
    for (const session of lost) session.close()
    this.#open[at] = await openSessions(server.url, SESSIONS_PER_MEMBER, `${this.#name}-${server.name}-again`)
  }

  close(): void {
    for (const session of this.#open.flat()) session.close()
  }
}
